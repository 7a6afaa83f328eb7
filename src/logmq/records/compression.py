"""Compressed records: Kafka's codecs, with a limit on the size of the output.

gzip, zstd and lz4 use their usual frames. snappy comes in two forms: a raw block (librdkafka), or xerial's framing (the
Java client), which is the magic `82 SNAPPY 00`, two version numbers of 4 bytes, then raw blocks, each after its 4-byte
big-endian length.

Compressed data may have several parts: gzip members, frames or xerial streams, one after the other. All are read here,
but many Kafka clients read only the first.

A few kilobytes can expand to gigabytes, so nothing is decompressed without `size_max`.
"""

import re
import struct
import sys
import zlib
from collections.abc import Callable, Iterator, Mapping

from logmq.errors import LogMQError
from logmq.limits import KIB, MIB, SHOWN_BATCH_SIZE_MAX
from logmq.model import Octets
from logmq.records.batches import COMPRESSION_MASK, HEADER_SIZE, BatchHeader, Compression, headers, with_body

CODECS: Mapping[str, Compression] = {codec.name.lower(): codec for codec in Compression if codec}
"""By the names that users give them."""

_XERIAL_MAGIC = b"\x82SNAPPY\x00"
_XERIAL_HEADER_SIZE = 16
_U32 = struct.Struct(">I")
_FIRST_OUTPUT_SIZE = 64 * KIB
_GUARD = bytes.fromhex("9e3779b97f4a7c15")
"""Arbitrary bytes at the end of an output buffer. If they have changed, the buffer was too small."""
_GZIP_MAGIC = b"\x1f\x8b"
_GZIP_START = re.compile(rb"\x1f\x8b\x08[\x00-\x1f]")
"""The magic, the only method, and flags without the reserved ones."""
_GZIP_STEP_SIZE = 16 * KIB
"""zlib copies all input that follows a member, so it gets the input in steps."""
_LZ4_MAGIC = bytes.fromhex("04224d18")
_SKIPPABLE_MAGICS = range(0x184D2A50, 0x184D2A60)
"""Of frames without content, in lz4 and zstd."""
_LZ4_HAS_DICTIONARY = 0x01
_LZ4_HAS_CHECKSUM = 0x04
_LZ4_HAS_SIZE = 0x08
_LZ4_HAS_BLOCK_CHECKSUMS = 0x10
_U32_LITTLE = struct.Struct("<I")
_LZ4_HEADERS = {64 * KIB: bytes.fromhex("04224d18 60 40 82"), MIB: bytes.fromhex("04224d18 60 60 51")}
"""By block size: the magic, the flags (version 1, independent blocks), the code of the size, and their checksum."""
_LZ4_UNCOMPRESSED = 1 << 31
_LZ4_END = bytes(4)
_LZ4_DEFAULT_LEVEL = 9
"""As in Kafka, this level selects the fast compressor, and all others the thorough one."""
_ZSTD_MAGIC = bytes.fromhex("28b52ffd")
_ZSTD_HAS_CHECKSUM = 0x04
_ZSTD_IS_SINGLE_SEGMENT = 0x20
_ZSTD_BLOCK_HEADER_SIZE = 3
_ZSTD_REPEATED_BYTE = 1
"""The type of a block that has one byte, whatever size it declares."""
_BLOCKS_WALKED_MAX = 4096
"""Limits the time of `may_have_parts`. Clients write blocks of at least 32 KiB."""


class CannotDecompress(LogMQError):
    """The bytes are not valid for their codec, or would become larger than allowed."""


class ExpandsTooMuch(CannotDecompress):
    """The bytes may be valid, but would become larger than allowed."""


def decompress(compression: int, data: bytes, size_max: int) -> bytes:
    """Decompress the records of a batch with the codec that its header names. Raises: CannotDecompress."""
    if compression == Compression.NONE:
        return data
    try:
        return _DECOMPRESS[compression](data, size_max)
    except _Overflow:
        raise ExpandsTooMuch(f"the records would become larger than {size_max} bytes") from None
    except CannotDecompress:
        raise
    except KeyError:
        raise CannotDecompress(f"compression {compression} is not known") from None
    except Exception as error:  # each codec has its own errors
        raise CannotDecompress(f"{Compression(compression).name.lower()}: {error}") from error


def is_small(data: bytes, size_max: int) -> bool:
    """Whether the compressed ones among these batches have at most `size_max` bytes together, once decompressed."""
    for position, header in headers(data):
        if not header.compression:
            continue
        if header.size > size_max:
            return False
        body = data[position + HEADER_SIZE : position + header.size]
        try:
            size_max -= HEADER_SIZE + len(decompress(header.compression, body, size_max))
        except CannotDecompress:
            return False
    return True


def may_have_parts(compression: int, data: Octets) -> bool:
    """A quick test that decompresses nothing: False if the data is one part, or so malformed that it has none."""
    try:
        return _MAY_HAVE_PARTS[compression](data)
    except CannotDecompress, IndexError, struct.error:
        return False


def has_parts(compression: int, data: bytes) -> bool:
    """Whether compressed data has several parts. `decompress` must have accepted the data.

    Unlike `may_have_parts`, this decompresses gzip, and so gives no false alarms for it.
    """
    if compression != Compression.GZIP:
        return may_have_parts(compression, data)
    member = zlib.decompressobj(wbits=31)
    member.decompress(data)
    return bool(member.unused_data)


def compress(compression: Compression, data: bytes, level: int | None = None) -> bytes:
    """The compressed bytes (for snappy, one raw block). Other threads run meanwhile."""
    if compression is Compression.NONE:
        return data
    import cramjam  # noqa: PLC0415 - most brokers never compress

    match compression:
        case Compression.GZIP:
            return zlib.compress(data, -1 if level is None else level, wbits=31)
        case Compression.SNAPPY:
            return bytes(cramjam.snappy.compress_raw(data))
        case Compression.LZ4:
            return _lz4_frame(data, level)
        case Compression.ZSTD:
            return bytes(cramjam.zstd.compress(data, level))


def shrink(compression: Compression, body: bytes, level: int | None = None) -> bytes | None:
    """The compressed records of a batch; None if that saves nothing, or if they are too large to be shown."""
    if len(body) > SHOWN_BATCH_SIZE_MAX:
        return None
    compressed = compress(compression, body, level)
    return compressed if len(compressed) < len(body) else None


def with_codec(header: BatchHeader, compression: Compression, body: bytes) -> bytes:
    """A batch with the fields of `header` around a body that has this compression."""
    attributes = header.attributes & ~COMPRESSION_MASK | compression
    return with_body(header._replace(attributes=attributes), body)


def _lz4_frame(data: bytes, level: int | None) -> bytes:
    """A frame of independent blocks, the only kind that Kafka's Java client reads.

    cramjam's `compress` links the blocks, and its `Compressor` holds the GIL.
    """
    import cramjam  # noqa: PLC0415

    block_size = 64 * KIB if len(data) <= 64 * KIB else MIB
    pieces = [_LZ4_HEADERS[block_size]]
    for start in range(0, len(data), block_size):
        block = data[start : start + block_size]
        if level in (None, _LZ4_DEFAULT_LEVEL):
            packed = bytes(cramjam.lz4.compress_block(block, store_size=False))
        else:
            packed = bytes(
                cramjam.lz4.compress_block(block, mode="high_compression", compression=level, store_size=False)
            )
        if len(packed) < len(block):
            pieces += (len(packed).to_bytes(4, "little"), packed)
        else:
            pieces += ((len(block) | _LZ4_UNCOMPRESSED).to_bytes(4, "little"), block)
    return b"".join([*pieces, _LZ4_END])


class _Overflow(Exception):
    """The output exceeds what is left of the limit."""


def _gunzip(data: bytes, size_max: int) -> bytes:
    """Decompress all members of a gzip stream. Like `gzip -d` and Java, ignore other bytes after the last member."""
    pieces = []
    position = 0
    while position == 0 or data.startswith(_GZIP_MAGIC, position):
        member = zlib.decompressobj(wbits=31)
        while not member.eof:
            step = data[position : position + _GZIP_STEP_SIZE]
            if not step:
                raise CannotDecompress("gzip: the stream is cut off")
            pieces.append(member.decompress(step, size_max + 1))
            size_max -= len(pieces[-1])
            if size_max < 0:
                raise _Overflow
            position += len(step) - len(member.unused_data)
    return b"".join(pieces)


def _unsnap(data: bytes, size_max: int) -> bytes:
    if not data.startswith(_XERIAL_MAGIC):
        return _unsnap_block(data, size_max)
    position = 0
    blocks = []
    size = 0
    while position < len(data):
        if data.startswith(_XERIAL_MAGIC, position):
            position += _XERIAL_HEADER_SIZE
            continue
        length = _U32.unpack_from(data, position)[0]
        position += _U32.size
        if position + length > len(data):
            raise CannotDecompress("snappy: a block is cut off")
        block = _unsnap_block(data[position : position + length], size_max - size)
        blocks.append(block)
        size += len(block)
        position += length
    return b"".join(blocks)


def _unsnap_block(data: bytes, size_max: int) -> bytes:
    import cramjam  # noqa: PLC0415

    if cramjam.snappy.decompress_raw_len(data) > size_max:
        raise _Overflow
    return bytes(cramjam.snappy.decompress_raw(data))


def _unlz4(data: bytes, size_max: int) -> bytes:
    import cramjam  # noqa: PLC0415

    pieces = []
    for frame in _lz4_frames(data):  # old versions of cramjam silently stop after the first one
        pieces.append(_decompress_into(cramjam.lz4.decompress_into, frame, size_max))
        size_max -= len(pieces[-1])
    return b"".join(pieces)


def _lz4_frames(data: bytes) -> Iterator[bytes]:
    """The frames that have content. Source: LZ4 Frame Format Description 1.6."""
    position = 0
    while position < len(data):
        if data.startswith(_LZ4_MAGIC, position):
            end = _lz4_frame_end(data, position)
            yield data[position:end]
        elif _U32_LITTLE.unpack_from(data, position)[0] in _SKIPPABLE_MAGICS:
            end = position + 8 + _U32_LITTLE.unpack_from(data, position + 4)[0]
        else:
            raise CannotDecompress(f"lz4: no frame begins at byte {position}")
        position = end


def _lz4_frame_end(data: Octets, position: int, block_count_max: int = sys.maxsize) -> int:
    """Where the frame at `position` ends, or an earlier position if it has too many blocks."""
    flags = data[position + len(_LZ4_MAGIC)]
    position += len(_LZ4_HEADERS[MIB])
    position += 8 if flags & _LZ4_HAS_SIZE else 0
    position += 4 if flags & _LZ4_HAS_DICTIONARY else 0

    checksum_size = 4 if flags & _LZ4_HAS_BLOCK_CHECKSUMS else 0
    for _ in range(block_count_max):
        if position + _U32_LITTLE.size > len(data):
            raise CannotDecompress("lz4: a frame is cut off")
        (block_header,) = _U32_LITTLE.unpack_from(data, position)
        if not block_header:
            break
        position += _U32_LITTLE.size + (block_header & ~_LZ4_UNCOMPRESSED) + checksum_size
    return position + len(_LZ4_END) + (4 if flags & _LZ4_HAS_CHECKSUM else 0)


def _unzstd(data: bytes, size_max: int) -> bytes:
    import cramjam  # noqa: PLC0415

    return _decompress_into(cramjam.zstd.decompress_into, data, size_max)


def _decompress_into(into: Callable[[bytes, bytearray], int], data: bytes, size_max: int) -> bytes:
    """Decompress into ever larger buffers, as the codec never writes beyond the buffer that it is given."""
    size = min(size_max, max(_FIRST_OUTPUT_SIZE, 8 * len(data)))
    while True:
        output = bytearray(size + len(_GUARD))
        output[size:] = _GUARD
        try:
            count = into(data, output)
        except Exception:  # cramjam has one class for a full buffer and for invalid input
            if output.endswith(_GUARD):
                raise
        else:
            if count <= size:
                return bytes(memoryview(output)[:count])

        if size == size_max:
            raise _Overflow
        del output  # before the next one is allocated
        size = min(size_max, 4 * size)


_DECOMPRESS: dict[int, Callable[[bytes, int], bytes]] = {
    Compression.GZIP: _gunzip,
    Compression.SNAPPY: _unsnap,
    Compression.LZ4: _unlz4,
    Compression.ZSTD: _unzstd,
}


# -- finding a second part, by the headers of blocks -------------------------------------------------------------------


def _may_have_gzip_members(data: Octets) -> bool:
    """Only decompression shows where a member ends, so this looks for the start of another."""
    return _GZIP_START.search(data, 1) is not None


def _may_have_xerial_streams(data: Octets) -> bool:
    if data[: len(_XERIAL_MAGIC)] != _XERIAL_MAGIC:
        return False
    position = _XERIAL_HEADER_SIZE
    for _ in range(_BLOCKS_WALKED_MAX):
        if position >= len(data):
            return False
        if data[position : position + len(_XERIAL_MAGIC)] == _XERIAL_MAGIC:
            break
        position += _U32.size + _U32.unpack_from(data, position)[0]
    return True


def _may_have_lz4_frames(data: Octets) -> bool:
    if data[: len(_LZ4_MAGIC)] != _LZ4_MAGIC:
        return _U32_LITTLE.unpack_from(data)[0] in _SKIPPABLE_MAGICS
    return _lz4_frame_end(data, 0, _BLOCKS_WALKED_MAX) < len(data)


def _may_have_zstd_frames(data: Octets) -> bool:
    """Source: RFC 8878, section 3.1.1."""
    if data[: len(_ZSTD_MAGIC)] != _ZSTD_MAGIC:
        return _U32_LITTLE.unpack_from(data)[0] in _SKIPPABLE_MAGICS
    flags = data[len(_ZSTD_MAGIC)]
    is_single_segment = bool(flags & _ZSTD_IS_SINGLE_SEGMENT)
    position = len(_ZSTD_MAGIC) + 1
    position += 0 if is_single_segment else 1  # the size of the window
    position += (0, 1, 2, 4)[flags & 3]  # the id of a dictionary
    position += (int(is_single_segment), 2, 4, 8)[flags >> 6]  # the size of the content

    for _ in range(_BLOCKS_WALKED_MAX):
        block_header = int.from_bytes(data[position : position + _ZSTD_BLOCK_HEADER_SIZE], "little")
        is_last, block_type, size = block_header & 1, block_header >> 1 & 3, block_header >> 3
        position += _ZSTD_BLOCK_HEADER_SIZE + (1 if block_type == _ZSTD_REPEATED_BYTE else size)
        if is_last or position >= len(data):
            break
    return position + (4 if flags & _ZSTD_HAS_CHECKSUM else 0) < len(data)


_MAY_HAVE_PARTS: dict[int, Callable[[Octets], bool]] = {
    Compression.GZIP: _may_have_gzip_members,
    Compression.SNAPPY: _may_have_xerial_streams,
    Compression.LZ4: _may_have_lz4_frames,
    Compression.ZSTD: _may_have_zstd_frames,
}
