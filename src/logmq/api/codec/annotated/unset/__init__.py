"""Keeps which fields of pydantic's models were set, as `model_dump(exclude_unset=True)` needs it, and all their values.

The worker uses its own default only where a model cannot read the stored one: an unset secret, or a constant that the
validators refuse or change. The value of a default factory does pass through the worker's validators, which may change
it unnoticed. If a default contains a secret, the rest of it must equal the worker's default, or the job is parked.

A model within a `Json[...]` field has no marks, so it gets the worker's defaults too. If such a default differs for
each instance, the caller's values are sent instead, all fields count as set, and `enqueue` reports that change.

marking.py         marks the unset fields in the JSON of a value
decoding.py        decodes such JSON, so that those fields have their stored values, but are not set
outdated_nones.py  gives a field its new default if its unset `None` no longer fits
marked_fields.py   finds the marked fields in decoded models
places.py          finds them in an annotation
marked_json.py     the stored format
"""
