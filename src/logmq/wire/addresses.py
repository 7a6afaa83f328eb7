"""The addresses of clients, as access rules write them."""

from ipaddress import ip_address


def plain_address(address: str) -> str:
    """An IPv4 address in its own form, even on an IPv6 socket, and one for IPv6 in its shortest."""
    try:
        parsed = ip_address(address.partition("%")[0])
    except ValueError:
        return address
    return str(getattr(parsed, "ipv4_mapped", None) or parsed)
