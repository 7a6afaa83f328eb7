"""Compiled .proto files, together with what they import.

Google's basic types come with the library. Confluent's serializers refer to their own files and to `google/type`
without registering them, so these are in confluent.py or in an optional package.
"""

from __future__ import annotations

import importlib
import re
from collections.abc import Iterable
from contextlib import suppress

from google.protobuf import descriptor_pb2, descriptor_pool

from logmq.payloads.budget import UndecodablePayload
from logmq.payloads.protobuf.confluent import CONFLUENT_FILES

_GOOGLE = re.compile(r"(google/(?:type|protobuf)/[a-z_]+)\.proto")


def pool_of(files: Iterable[descriptor_pb2.FileDescriptorProto]) -> descriptor_pool.DescriptorPool:
    """All message types of the files, which may be in any order. Raises: UndecodablePayload."""
    by_name = {file.name: file for file in files}
    pool = descriptor_pool.DescriptorPool()
    added: set[str] = set()

    def add(name: str) -> None:
        if name in added:
            return
        added.add(name)
        file = by_name.get(name) or well_known(name)
        if file is None:
            raise UndecodablePayload(f"the Protobuf schema imports {name}, which is not there")
        for other in file.dependency:
            add(other)
        pool.AddSerializedFile(file.SerializeToString())

    try:
        for name in by_name:
            add(name)
    except (TypeError, RecursionError) as error:
        raise UndecodablePayload(f"the Protobuf schema cannot be used: {error}") from None
    return pool


def well_known(name: str) -> descriptor_pb2.FileDescriptorProto | None:
    """The file of Google or Confluent with this path, if there is one."""
    if (match := _GOOGLE.fullmatch(name)) is None:
        return CONFLUENT_FILES.get(name)
    with suppress(ImportError):
        module = importlib.import_module(f"{match[1].replace('/', '.')}_pb2")
        return descriptor_pb2.FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    return None
