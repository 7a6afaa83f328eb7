"""The names of clients: the subject of a certificate, and the address."""

import pytest

from logmq.protocols.client_identity import client_name, distinguished_name, own_address

SUBJECTS = [
    (((("commonName", "billing"),),), "CN=billing"),
    (
        ((("countryName", "DE"),), (("organizationName", "Example"),), (("commonName", "billing"),)),
        "CN=billing,O=Example,C=DE",
    ),
    (((("commonName", "a"), ("userId", "7")),), "CN=a+UID=7"),
    (((("commonName", 'a,b+c"d\\e<f>g;h'),),), r"CN=a\,b\+c\"d\\e\<f\>g\;h"),
    (((("commonName", "#a"),),), r"CN=\#a"),
    (((("commonName", " a "),),), r"CN=\ a\ "),
    (((("commonName", " "),),), r"CN=\ "),
    (((("commonName", "a\0b"),),), r"CN=a\00b"),
    (((("emailAddress", "a@example.com"),),), "emailAddress=a@example.com"),
    ((), ""),
]


@pytest.mark.parametrize(("subject", "words"), SUBJECTS, ids=[words for _, words in SUBJECTS])
def test_a_certificate_subject_follows_rfc_4514(subject: object, words: str) -> None:
    """The most specific part comes first, and no value can be mistaken for several parts."""
    assert distinguished_name(subject) == words


@pytest.mark.parametrize(
    ("peername", "address", "words"),
    [
        (("10.0.0.7", 4711), "10.0.0.7", "10.0.0.7:4711"),
        (("fe80::1", 4711, 0, 0), "", "[fe80::1]:4711"),
        (None, "10.0.0.7", "10.0.0.7"),
        (None, "", "unknown"),
    ],
)
def test_a_disconnected_client_still_has_a_name(peername: object, address: str, words: str) -> None:
    """By host and port while it is connected, else by the address that is known."""
    assert client_name(peername, address) == words


@pytest.mark.parametrize(
    ("sockname", "host"),
    [
        (("::ffff:127.0.0.1", 8080, 0, 0), "127.0.0.1"),
        (("2001:db8::1", 8080, 0, 0), "2001:db8::1"),
        (("fe80::1%eth0", 8080, 0, 2), "fe80::1%eth0"),
        (("192.0.2.1", 8080), "192.0.2.1"),
    ],
)
def test_the_advertised_address_is_the_one_the_client_connected_to(sockname: object, host: str) -> None:
    """With `--host ::` a client of IPv4 gets an address of IPv4, which a certificate can name."""
    assert own_address(sockname) == (host, 8080)
