"""Whether the environment has credentials for an object store.

If it has none, the client (object_store) asks the address at which cloud machines learn of their role. On any other
machine that address may belong to anybody. So it is only asked on a machine of that cloud, or if the user wants it:
`s3://bucket/path?credentials=machine`, or a variable that names the address.
"""

from collections.abc import Mapping
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from logmq.errors import StartupError

type _Sets = tuple[tuple[str, ...], ...]

_MACHINE = "credentials=machine"
_AWS: _Sets = (
    ("AWS_ACCESS_KEY_ID",),
    ("AWS_SECRET_ACCESS_KEY",),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
    ("AWS_SKIP_SIGNATURE",),
    ("AWS_METADATA_ENDPOINT",),
)
_GOOGLE: _Sets = (
    ("SERVICE_ACCOUNT",),
    ("GOOGLE_SERVICE_ACCOUNT",),
    ("GOOGLE_SERVICE_ACCOUNT_PATH",),
    ("GOOGLE_SERVICE_ACCOUNT_KEY",),
    ("GOOGLE_APPLICATION_CREDENTIALS",),
    ("GOOGLE_SKIP_SIGNATURE",),
    ("GCE_METADATA_HOST",),
)
_AZURE: _Sets = (
    ("AZURE_STORAGE_ACCOUNT_KEY",),
    ("AZURE_STORAGE_ACCESS_KEY",),
    ("AZURE_STORAGE_MASTER_KEY",),
    ("AZURE_STORAGE_SAS_KEY",),
    ("AZURE_STORAGE_SAS_TOKEN",),
    ("AZURE_STORAGE_TOKEN",),
    ("AZURE_STORAGE_CLIENT_SECRET",),
    ("AZURE_CLIENT_SECRET",),
    ("AZURE_FEDERATED_TOKEN_FILE",),
    ("AZURE_USE_AZURE_CLI",),
    ("AZURE_STORAGE_USE_EMULATOR",),
    ("AZURE_SKIP_SIGNATURE",),
    ("AZURE_MSI_ENDPOINT",),
    ("IDENTITY_ENDPOINT",),
)
_SETS = {
    "s3": _AWS, "s3a": _AWS, "gs": _GOOGLE, "az": _AZURE, "adl": _AZURE, "azure": _AZURE, "abfs": _AZURE,
    "abfss": _AZURE,
}  # fmt: skip
"""For each scheme the sets of variables of which one is enough."""
_HOSTS = {"amazonaws.com": _AWS, "cloudflarestorage.com": _AWS, "windows.net": _AZURE, "fabric.microsoft.com": _AZURE}
"""For the hosts of addresses that begin with https://, the sets of variables of which one is enough."""
_EXAMPLES: Mapping[_Sets, str] = {
    _AWS: "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    _GOOGLE: "GOOGLE_APPLICATION_CREDENTIALS",
    _AZURE: "AZURE_STORAGE_ACCOUNT_KEY",
}
_HARDWARE = Path("/sys/class/dmi/id")
_MAKERS: Mapping[_Sets, tuple[str, str]] = {
    _AWS: ("sys_vendor", "Amazon EC2"),
    _GOOGLE: ("product_name", "Google"),
    _AZURE: ("chassis_asset_tag", "7783-7084-3265-9085-8269-3286-77"),
}
"""How to recognise a machine of each cloud: a DMI file, and the prefix of its contents. Source: cloud-init."""
_GOOGLE_FILE = Path(".config/gcloud/application_default_credentials.json")


def without_credentials(url: str) -> str:
    """The address without what it says about credentials, for the client."""
    return url.partition("?")[0]


def check(url: str, environment: Mapping[str, str], hardware: Path = _HARDWARE) -> None:
    """Check that the client needs no machine's role, or may ask for it. Raises: StartupError."""
    parts = urlsplit(url)
    query = parse_qs(parts.query)
    if query and query != parse_qs(_MACHINE):
        raise StartupError(f"the address of an object store takes only ?{_MACHINE}, not ?{parts.query}")
    sets = _SETS.get(parts.scheme) or next((one for host, one in _HOSTS.items() if host in parts.netloc), ())
    if not sets or query or any(all(environment.get(name) for name in one) for one in sets):
        return
    if sets is _GOOGLE and (Path(environment.get("HOME", "")) / _GOOGLE_FILE).exists():
        return
    if _is_in_cloud(sets, hardware):
        return
    raise StartupError(
        f"there are no credentials for {url}: set {_EXAMPLES[sets]}, or write {url}?{_MACHINE} to use the role of this"
        " cloud machine"
    )


def _is_in_cloud(sets: _Sets, hardware: Path) -> bool:
    name, beginning = _MAKERS[sets]
    try:
        return (hardware / name).read_text().startswith(beginning)
    except OSError:
        return False
