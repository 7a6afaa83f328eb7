"""The schema registry: one coordinated table of subjects, versions and schemas (docs/adr/0023-schema-registry.md).

contents.py     what makes two schemas the same, and their GUIDs
attachments.py  compares their metadata and rules
ids.py          which id comes next, even after a loss of data
table.py        the stored state
lookups.py      finds subjects, versions and schemas in it
settings.py     the compatibility levels and modes of subjects
deleting.py     soft and permanent deletion
coordinator.py  stores changes within the limits, and gives out ids
checks.py       parses schemas and checks their compatibility, with `logmq.schemas`
registering.py  adds versions
registry.py     the calls, on any broker
decoding.py     provides the schemas for decoding records
"""
