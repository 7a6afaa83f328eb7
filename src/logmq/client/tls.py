"""How a client verifies the broker's certificate, and which one it presents itself."""

import ssl
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

_NAME_MISMATCHES = (62, 64)
"""OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH."""


@dataclass(frozen=True, slots=True)
class ClientTls:
    """TLS options for a broker. The names are those of PEM files, read for each connection."""

    ca: str | None = None
    """The authorities to trust; None for those of the system."""
    certificate: str | None = None
    """The client's certificate, for brokers that require one."""
    key: str | None = None
    """None if the key is in the certificate's file."""
    verify: bool = True
    """Whether to verify the broker; without it, anybody in between can read and change everything."""

    def context(self) -> ssl.SSLContext:
        """A context for `ssl`, which may be shared. Raises: TlsFileUnusable."""
        if self.ca is None and self.certificate is None:
            return _shared_context(self, _version_of_system_authorities())
        return self._new_context()

    def _new_context(self) -> ssl.SSLContext:
        try:
            context = ssl.create_default_context(cafile=self.ca)
        except OSError as error:
            raise TlsFileUnusable(f"{self.ca}: {_reason(error, 'certificates')}") from error
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        if not self.verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        if self.certificate is not None:
            try:
                context.load_cert_chain(self.certificate, self.key)
            except OSError as error:
                files = f"{self.certificate} and {self.key}" if self.key else self.certificate
                raise TlsFileUnusable(f"{files}: {_reason(error, 'a certificate and its key')}") from error
        return context


@lru_cache(maxsize=2)
def _shared_context(tls: ClientTls, _version: tuple[object, ...]) -> ssl.SSLContext:
    """Reading the system's authorities would hold up the caller for some 50 ms at each connection."""
    return tls._new_context()


def _version_of_system_authorities() -> tuple[object, ...]:
    paths = ssl.get_default_verify_paths()
    states = [Path(path).stat() for path in (paths.cafile, paths.capath) if path is not None]
    return paths, *[(state.st_mtime_ns, state.st_size) for state in states]


class TlsFileUnusable(OSError):
    """A file is missing or unusable."""


def _reason(error: OSError, expected: str) -> str:
    return f"no PEM file of {expected}" if isinstance(error, ssl.SSLError) else error.strerror or str(error)


def explain(error: ssl.SSLError) -> str:
    """Why a connection failed, and what to do."""
    if isinstance(error, ssl.SSLCertVerificationError):
        advice = "" if error.verify_code in _NAME_MISMATCHES else "; name its authority with ?ca=FILE"
        return f"its certificate is not accepted: {error.verify_message}{advice}"
    reason = (error.reason or str(error)).lower().replace("_", " ")
    return f"the TLS handshake failed ({reason}); does the broker have a certificate, and accept yours?"
