"""Hides the marks of unset fields in JSON that a person reads.

The arguments and results of tasks mark an unset field of a model with a tab before its colon, and with more white space
after it (api/codec/annotated/unset/marked_json.py). A string in JSON cannot contain a tab, so no value changes.
"""

import re

_MARK = re.compile(r'"\t:[\t ]*')


def hide_marks(text: str) -> str:
    """Return JSON, or a part of it, without the white space that marks its unset fields."""
    return _MARK.sub('":', text)
