"""Confluent's Schema Registry API, as an application of its own that is imported with its first request.

requests.py   reads subjects, versions, parameters and schemas from a request
answers.py    responses in Confluent's format
subjects.py   the handlers of /subjects and /compatibility
schemas.py    the handlers of /schemas, and of what the registry says about itself
settings.py   the handlers of /config and /mode
routes.py     the table of calls
admission.py  the checks that all calls share
"""
