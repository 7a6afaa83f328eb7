"""Turns the values of topics into bytes, and back. The conversion of tasks' values builds on it.

value_codec.py  `ValueCodec`: the messages of one topic, from the arguments of `send` and from stored records
json_values.py  the types that are stored as JSON
unions.py       whether tags tell the members of a union apart
json_losses.py  finds what a value has lost in its JSON
plans.py        what a conversion needs to know about a class
conversions.py  the functions that encode and decode one type
"""
