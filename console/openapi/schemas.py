"""Prints the schemas of the OpenAPI document, and those of events, which that document cannot describe."""

import json
import sys

from logmq.protocols.http.description.openapi import openapi_of
from logmq.protocols.http.description.schemas import JsonSchemas
from logmq.protocols.http.routes import API_ROUTES
from logmq.wire.http.records import SearchEnd, SearchProgress

document = openapi_of(API_ROUTES)
schemas = document["components"]["schemas"] | JsonSchemas([SearchProgress, SearchEnd]).components
json.dump({"openapi": document["openapi"], "info": document["info"], "components": {"schemas": schemas}}, sys.stdout)
