"""Keeps which fields of pydantic's models were set, as `model_dump(exclude_unset=True)` needs it, and all their values.

marking.py         marks the unset fields in the JSON of a value
decoding.py        decodes such JSON, so that those fields have their stored values, but are not set
outdated_nones.py  gives a field its new default if its unset `None` no longer fits
marked_fields.py   finds the marked fields in decoded models
places.py          finds them in an annotation
marked_json.py     the stored format
"""
