"""What all calls of the API have in common, as their rows in the table say.

    api_route.py     the row of a call
    counting.py      counts each request, and reports it to the audit log
    auditing.py      changes and refusals in the audit log
    admission.py     checks rights, parameters and media types
    throttling.py    holds users to their quotas

A request passes them in this order on its way to the handler.
"""
