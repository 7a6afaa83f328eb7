"""The calls of the HTTP API, each defined once: its method, its path, and the types of its request and response.

The broker routes by these definitions and generates its OpenAPI document from them, from which the web console's types
are generated in turn. The Python clients and the command line build their requests from them:

    topic = await link.call(DESCRIBE_TOPIC(topic="orders"))        # a TopicAnswer

`call.py` says what a call is, and `decoding.py` reads the responses of this and newer brokers. The other modules have
the calls, by subject. The names and docstrings of their types are published in the OpenAPI document.
"""
