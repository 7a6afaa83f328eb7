"""The values that users pass to LogMQ, and those that they get from it.

arguments.py  checks the arguments of the Python API
passwords.py  checks a new password
signatures.py reads the signature of a function
text.py       turns bytes into text
json_depth.py measures how deeply JSON is nested
dates.py      writes the dates in the broker's sentences
escaping.py   makes text harmless in a terminal or a log

similar_names.py finds the name that was probably meant.
"""
