"""Without credentials the client would ask a cloud's metadata address, so it is not even made."""

from pathlib import Path

import pytest

from logmq.errors import StartupError
from logmq.storage.objects.credentials import check, without_credentials

URLS = {"s3://b/x": "AWS_ACCESS_KEY_ID", "gs://b/x": "GOOGLE_APPLICATION_CREDENTIALS", "az://c/x": "AZURE_STORAGE"}


@pytest.mark.parametrize(("url", "said"), URLS.items())
def test_nothing_says_who_this_is(url: str, said: str, tmp_path: Path) -> None:
    """The error names the variables, and how to use the machine's role."""
    with pytest.raises(StartupError, match=rf"{said}.*{url}\?credentials=machine"):
        check(
            url, {"AWS_REGION": "x", "AWS_ENDPOINT": "http://127.0.0.1:1", "AZURE_STORAGE_ACCOUNT_NAME": "x"}, tmp_path
        )
    check(f"{url}?credentials=machine", {})


@pytest.mark.parametrize(
    ("url", "variables"),
    [
        ("s3://b", {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}),
        ("s3://b", {"AWS_WEB_IDENTITY_TOKEN_FILE": "a", "AWS_ROLE_ARN": "b"}),
        ("https://b.s3.eu-central-1.amazonaws.com", {"AWS_METADATA_ENDPOINT": "http://127.0.0.1:1"}),
        ("gs://b", {"GOOGLE_APPLICATION_CREDENTIALS": "a"}),
        ("az://b", {"AZURE_STORAGE_ACCOUNT_KEY": "a"}),
        ("file:///d", {}),
    ],
)
def test_credentials_of_every_kind(url: str, variables: dict[str, str]) -> None:
    """They are left to the client."""
    check(url, variables)


def test_a_machine_of_the_cloud_has_a_role(tmp_path: Path) -> None:
    """It needs no variables for the object store of that cloud, and has no role in another."""
    (tmp_path / "sys_vendor").write_text("Amazon EC2\n")
    check("s3://b", {}, tmp_path)
    with pytest.raises(StartupError):
        check("gs://b", {}, tmp_path)


def test_a_role_needs_both_of_its_variables(tmp_path: Path) -> None:
    """With only one of them the client would ask the metadata address."""
    for variable in ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"):
        with pytest.raises(StartupError):
            check("s3://b", {variable: "a"}, tmp_path)


def test_what_the_address_may_say() -> None:
    """Anything else is an error, as it may be meant as part of the path."""
    assert without_credentials("s3://b/x?credentials=machine") == "s3://b/x"
    with pytest.raises(StartupError, match=r"not \?region=x"):
        check("s3://b/x?region=x", {"AWS_ACCESS_KEY_ID": "a"})
