"""The uuid of a tree's root as 16 bytes, which take a fifth of the memory of its text."""

import re
from struct import Struct

PACKED_ROOT = Struct("16s")

_UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")


def pack_root(root: str) -> bytes | None:
    """The bytes of a root's uuid. None if `root` is not a uuid in lower case, so that no member can name it."""
    if _UUID.fullmatch(root) is None:
        return None
    return bytes.fromhex(root.replace("-", ""))


def unpack_root(packed: bytes) -> str:
    """The text of a root's uuid."""
    digits = packed.hex()
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"
