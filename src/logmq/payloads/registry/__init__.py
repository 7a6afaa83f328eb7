"""A client for schema registries with Confluent's API, such as Karapace and Apicurio."""

from logmq.payloads.registry.registry import Registry

__all__ = ["Registry"]
