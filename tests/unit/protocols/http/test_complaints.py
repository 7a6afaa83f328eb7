"""A request with an invalid value is told which field is at fault, in plain words."""

import pytest
from tests.unit.protocols.http.http_session import HttpStage


@pytest.mark.parametrize(
    ("call", "body", "detail"),
    [
        ("PUT /groups/g/limits/crm", {"rate": 0}, "'rate' must be at least 0.000001"),
        ("POST /topics", {"name": "t", "partitions": 1.5}, "'partitions' must be a whole number"),
        ("POST /topics", {"name": 7}, "'name' must be a string, not a whole number"),
        ("POST /topics", {"name": "t", "format": "csv"}, "'format' cannot be 'csv'"),
        ("POST /topics", {"name": "t", "colour": 1}, "Unknown field 'colour'"),
        ("POST /topics", {}, "The required field 'name' is missing"),
        ("POST /topics", [], "The body must be an object, not an array"),
        ("PUT /groups/g/offsets", {"offsets": []}, "'offsets' must have at least 1 item"),
        ("GET /groups?limit=0", None, "'limit' must be at least 1"),
    ],
)
async def test_the_detail_names_the_field(http: HttpStage, call: str, body: object, detail: str) -> None:
    answer = await http.client.request(*call.split(), json=body)
    assert answer.status_code == 400
    assert answer.json()["detail"].startswith(detail)
