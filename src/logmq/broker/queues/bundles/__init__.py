"""Copies the old messages that a queue still needs to a topic of its own, so that they hold nothing else back.

    topic     . . J . . . J . | . J . . | . . J .          bundles   [J J] [J] | [J J J]
                              ^ copied  ^ old until here                       ^ expired until here

A *bundle* is one record with such copies (messages/bundle.py). The topic of bundles has a retention too, and an expired
bundle is first *renewed*: copied again without its finished jobs. So nothing has to erase the copy of a finished job.

A needed message is at all times in its topic, in a durable bundle or in a dead letter. That follows from this order:

    1. the state is stored, so that the jobs which a bundle leaves out are finished for good
    2. the bundle is stored
    3. the state is stored again, with the bundle's place
    4. the release points move on

bundles.py   when to copy, the release points, and the deletion of copies
copier.py    writes bundles
needed.py    which messages are needed, when they are old, and whether copying them frees anything
topic.py     the topic of bundles
overdue.py   reports a hold that copying does not end

messages/queue_reader.py reads the copies.
"""
