"""Converts the arguments and the results of tasks to JSON and back, by their annotations. It knows nothing of jobs.

Topics read their annotations and choose their libraries here too (../events.py).

A value that has exactly the types of a lossless plan is written at once. Any other is written, read back and compared.

values.py       the values of one annotation; start here
refusals.py     says in a line why a type or a value was refused
exact_types.py  the one walk over a value whose plan is lossless
writing.py      tries formats until a value comes back unchanged
reading.py      decodes a value, also with a later version of its classes
libraries.py    chooses msgspec or pydantic for an annotation
adapters.py     calls pydantic, and corrects what it does with an `Iterable`, a `TypedDict` and a row of SQLModel
secrets.py      stores the secrets among the arguments, and finds their places
iterators.py    replaces iterators by lists, so that no check uses them up
unset/          keeps which fields of pydantic's models were set
fields.py       matches JSON with the parts of a value
changes.py      finds what JSON has changed about a value
plans.py        what an annotation says about each part of its values
schemas.py      what pydantic's core schema says about a model, and what the installed version offers
annotations.py  reads annotations

One kind of value needs more than pydantic 2.12: a string or a dict in a field such as `str | Iterable[...]`, if its
model is nested or recursive, or if two of its fields use the same model or type alias.
"""
