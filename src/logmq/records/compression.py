"""Compressed records: Kafka's codecs, with a limit on the size of the output.

gzip, zstd and lz4 use their usual frames. snappy comes in two forms: a raw block (librdkafka), or xerial's framing (the
Java client), which is the magic `82 SNAPPY 00`, two version numbers of 4 bytes, then raw blocks, each after its 4-byte
big-endian length.

A few kilobytes can expand to gigabytes, so nothing is decompressed without `size_max`.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Callable, Mapping

from logmq.errors import LogMQError
from logmq.limits import KIB, MIB, SHOWN_BATCH_SIZE_MAX
from logmq.records.batches import COMPRESSION_MASK, HEADER_SIZE, BatchHeader, Compression, headers, with_body

CODECS: Mapping[str, Compression] = {codec.name.lower(): codec for codec in Compression if codec}
"""By the names that users give them."""

_XERIAL_MAGIC = b"\x82SNAPPY\x00"
_XERIAL_HEADER_SIZE = 16
_U32 = struct.Struct(">I")
_FIRST_OUTPUT_SIZE = 64 * 1024
_LZ4_HEADERS = {64 * KIB: bytes.fromhex("04224d18 60 40 82"), MIB: bytes.fromhex("04224d18 60 60 51")}
"""By block size: the magic, the flags (version 1, independent blocks), the code of the size, and their checksum."""
_LZ4_UNCOMPRESSED = 1 << 31
_LZ4_END = bytes(4)
_LZ4_DEFAULT_LEVEL = 9
"""As in Kafka, this level selects the fast compressor, and all others the thorough one."""


class CannotDecompress(LogMQError):
    """The bytes are not valid for their codec, or would become larger than allowed."""


def decompress(compression: int, data: bytes, size_max: int) -> bytes:
    """The decompressed bytes. Raises: CannotDecompress."""
    if compression == Compression.NONE:
        return data
    try:
        return _DECOMPRESS[compression](data, size_max)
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
    """The compressed records of a batch; None if that saves nothing, or if readers would not decompress so much."""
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


def _gunzip(data: bytes, size_max: int) -> bytes:
    decompressor = zlib.decompressobj(wbits=31)
    output = decompressor.decompress(data, size_max + 1)
    if len(output) > size_max:
        raise _too_large(size_max)
    if not decompressor.eof:
        raise CannotDecompress("gzip: the stream is cut off")
    return output


def _unsnap(data: bytes, size_max: int) -> bytes:
    if not data.startswith(_XERIAL_MAGIC):
        return _unsnap_block(data, size_max)
    position = _XERIAL_HEADER_SIZE
    blocks = []
    size = 0
    while position < len(data):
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
        raise _too_large(size_max)
    return bytes(cramjam.snappy.decompress_raw(data))


def _unlz4(data: bytes, size_max: int) -> bytes:
    import cramjam  # noqa: PLC0415

    return _decompress_into(cramjam.lz4.decompress_into, data, size_max)


def _unzstd(data: bytes, size_max: int) -> bytes:
    import cramjam  # noqa: PLC0415

    return _decompress_into(cramjam.zstd.decompress_into, data, size_max)


def _decompress_into(into: Callable[[bytes, bytearray], int], data: bytes, size_max: int) -> bytes:
    """Decompress into ever larger buffers, as the codec never writes beyond the buffer that it is given."""
    size = min(size_max, max(_FIRST_OUTPUT_SIZE, 8 * len(data)))
    while True:
        output = bytearray(size)
        try:
            count = into(data, output)
        except Exception as error:
            if "write" not in str(error).lower() and "space" not in str(error).lower():
                raise
            if size == size_max:
                raise _too_large(size_max) from None
            size = min(size_max, 4 * size)
        else:
            return bytes(memoryview(output)[:count])


def _too_large(size_max: int) -> CannotDecompress:
    return CannotDecompress(f"the records would become larger than {size_max} bytes")


_DECOMPRESS: dict[int, Callable[[bytes, int], bytes]] = {
    Compression.GZIP: _gunzip,
    Compression.SNAPPY: _unsnap,
    Compression.LZ4: _unlz4,
    Compression.ZSTD: _unzstd,
}
