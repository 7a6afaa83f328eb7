"""Servers, clients and loads for the Kafka protocol."""
