"""Converts the arguments and the results of tasks to JSON and back, by their annotations. It knows nothing of jobs.

values.py          the values of one annotation
unset_fields.py    keeps which fields of pydantic's models were set
model_plans.py     writes and reads their marks, by a plan for each class
marked_json.py     the JSON that says which were set
outdated_nones.py  gives a field its new default if its unset `None` no longer fits
secrets.py         stores the secrets among the arguments, and finds their places
fields.py          matches JSON with the fields of a value or a type
changes.py         finds what JSON would change about a value
annotations.py     reads a function's annotations
"""
