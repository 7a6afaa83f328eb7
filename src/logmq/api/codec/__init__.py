"""Turns the values of topics and tasks into bytes, and back.

value_codec.py  `ValueCodec`: the messages of one topic, from the arguments of `send` and from stored records
events.py       the events of a topic that stores JSON
unions.py       whether tags tell the members of a union apart
annotated/      reads the annotations of tasks and topics, and converts the values of tasks
json_values.py  encodes, decodes and checks JSON with msgspec
json_losses.py  finds what a value has lost in its JSON
plans.py        what a conversion needs to know about a class
conversions.py  the functions that encode and decode one type
"""
