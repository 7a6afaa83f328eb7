"""Errors of object stores as sentences; an integration test gets them from a real server."""

from logmq.storage.objects.errors import explain, is_missing_object

_DUMP = '\n\nDebug source:\nGeneric { inner: Os { code: 111, message: "Connection refused" } }'


def _error(code: str, message: str = "no") -> Exception:
    return Exception(
        f"Error performing PUT x - 403: <?xml?>\n<Error><Code>{code}</Code><Message>{message}</Message></Error>{_DUMP}"
    )


def test_a_known_code_is_advice() -> None:
    """With the code in brackets, on one line."""
    assert explain(_error("ExpiredToken")) == (
        "the credentials have expired: restart the broker with new ones (ExpiredToken)"
    )


def test_the_store_explains_an_unknown_code_and_a_missing_right() -> None:
    assert explain(_error("KMS.Odd")) == "the object store refuses this (KMS.Odd: 'no')"
    denial = explain(_error("AccessDenied", "app may not &lt;kms:Decrypt&gt;\n \x1b"))
    assert denial.endswith("(AccessDenied: 'app may not <kms:Decrypt> \\x1b')")


def test_no_answer_at_all() -> None:
    """The system's words are in the dump."""
    error = Exception(f"Generic S3 error: Error performing PUT x in 2ms - HTTP error: error sending request{_DUMP}")
    assert explain(error).startswith("the object store does not answer (Connection refused)")


def test_anything_else_is_its_first_line() -> None:
    """Without the dump."""
    assert explain(OSError("No space left on device\nand more")) == "No space left on device"


def test_a_bucket_that_is_not_there_is_no_missing_object() -> None:
    """S3 and Azure have their own codes for it."""
    assert not is_missing_object(FileNotFoundError(_error("NoSuchBucket")))
    assert not is_missing_object(FileNotFoundError(_error("ContainerNotFound")))
    assert is_missing_object(FileNotFoundError(_error("NoSuchKey")))
