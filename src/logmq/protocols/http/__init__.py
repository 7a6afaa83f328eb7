"""The HTTP protocol. A request passes the packages in this order:

    connection/     between the transport and the application
    access/         who sends it, and whether another site's page made a browser do so
    calls/          what all calls have in common: rights, quotas, counting, audit
    handlers/       what each call does, by subject; routes.py is the table of all calls
    requests/       reads what a request says
    records/        records in requests and answers

Larger parts of the API have packages of their own: live/ (streams of new records), durable/ (the Durable Streams
protocol) with forwarding/, rest_proxy/ (the calls of the Kafka REST Proxy), metrics/, and description/ (OpenAPI and the
page at /docs). The calls and their types are defined in `wire/http/`, which clients share.
"""
