"""Compiled .proto files, together with what they import.

Google's basic types come with the library. Confluent's serializers refer to their own files and to `google/type`
without registering them, so these are in confluent.py or in an optional package.
"""

import importlib
import re
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress

from google.protobuf import descriptor_pb2, descriptor_pool

from logmq.payloads.budget import UndecodablePayload
from logmq.payloads.protobuf.confluent import CONFLUENT_FILES

_GOOGLE = re.compile(r"(google/(?:type|protobuf)/[a-z_]+)\.proto")
_NOT_IN_NAMES = re.compile(r"-|\b(?=\d)")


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
        pool.AddSerializedFile(_loadable(file).SerializeToString())

    try:
        for name in by_name:
            add(name)
    except (TypeError, RecursionError) as error:
        raise UndecodablePayload(f"the Protobuf schema cannot be used: {error}") from None
    return pool


def name_in_pool(name: str) -> str:
    """The name that a package or a type has in a pool, where no part may have a hyphen or begin with a digit."""
    return _NOT_IN_NAMES.sub("_", name)


def _loadable(original: descriptor_pb2.FileDescriptorProto) -> descriptor_pb2.FileDescriptorProto:
    """A copy without the names that Connect's converter makes and Java accepts, but Python's library refuses."""
    file = descriptor_pb2.FileDescriptorProto.FromString(original.SerializeToString())
    _rename([file], "package")
    _rename(file.extension, "type_name", "extendee")
    for service in file.service:
        _rename(service.method, "input_type", "output_type")

    messages = list(file.message_type)
    for message in messages:
        messages.extend(message.nested_type)
        _rename([*message.field, *message.extension], "type_name", "extendee")
        # Fields such as `address1` and `address_1` would have the same name in JSON.
        names = [field.name.replace("_", "").lower() for field in message.field]
        counts = Counter(names)
        for field, name in zip(message.field, names, strict=True):
            if counts[name] > 1:
                field.json_name = field.name
    return file


def _rename(descriptors: Iterable[object], *attributes: str) -> None:
    for descriptor in descriptors:
        for attribute in attributes:
            if name := getattr(descriptor, attribute):
                setattr(descriptor, attribute, name_in_pool(name))


def well_known(name: str) -> descriptor_pb2.FileDescriptorProto | None:
    """The file of Google or Confluent with this path, if there is one."""
    if (match := _GOOGLE.fullmatch(name)) is None:
        return CONFLUENT_FILES.get(name)
    with suppress(ImportError):
        module = importlib.import_module(f"{match[1].replace('/', '.')}_pb2")
        return descriptor_pb2.FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    return None
