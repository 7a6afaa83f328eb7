"""The certificate presented to TLS clients: loaded at the start, and again on SIGHUP or when its files change.

A connection keeps the certificate it began with. If the new files are unusable, the old certificate stays and the log
says so: a renewal writes two files, which do not match in between.
"""

import asyncio
import re
import ssl
import time
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from pathlib import Path

from msgspec import Struct

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.metrics import TlsMetrics
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.errors import InvalidConfig, StartupError
from logmq.limits import TLS_CHECK_INTERVAL_S, TLS_EXPIRY_WARNING_S

_log = logger("logmq.server")


class TlsFiles(Struct, frozen=True):
    """The files of the certificate, its key and the authorities for clients' certificates."""

    certificate: Path
    key: Path
    client_ca: Path | None = None

    def load(self) -> tuple[ssl.SSLContext, float]:
        """A context from these files, and when the certificate expires, in seconds since 1970.

        Raises: StartupError, which names the faulty file.
        """
        expiry_s = self._expiry_s()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION
        context.set_alpn_protocols(["http/1.1"])  # for browsers; clients without ALPN may use any protocol
        try:
            context.load_cert_chain(self.certificate, self.key, password=self._refuse_password)
        except ssl.SSLError as error:
            raise StartupError(self._reason(error)) from error
        except OSError as error:
            raise StartupError(f"tls_key {self.key}: {error.strerror or error}") from error
        self._require_client_certificates(context)
        return context, expiry_s

    def certificate_der(self) -> bytes:
        """The certificate itself, without the rest of its chain. Raises: StartupError."""
        try:
            text = self.certificate.read_text(encoding="ascii", errors="replace")
            first = text[text.index(ssl.PEM_HEADER) : text.index(ssl.PEM_FOOTER)] + ssl.PEM_FOOTER
            return ssl.PEM_cert_to_DER_cert(first)
        except (OSError, ValueError) as error:
            raise StartupError(f"tls_cert {self.certificate}: {error}") from error

    def client_context(self) -> ssl.SSLContext:
        """A context for connections to other brokers. It presents this broker's certificate and does not verify the
        other's, which the handshake between brokers does. Raises: OSError."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context.load_cert_chain(self.certificate, self.key)
        return context

    def _require_client_certificates(self, context: ssl.SSLContext) -> None:
        """Require certificates from clients, if there are authorities to verify them."""
        if self.client_ca is None:
            return
        try:
            context.load_verify_locations(self.client_ca)
        except OSError as error:
            words = "is not a PEM file of certificates" if isinstance(error, ssl.SSLError) else error.strerror
            raise StartupError(f"tls_client_ca {self.client_ca}: {words}") from error
        context.verify_mode = ssl.CERT_REQUIRED

    def _expiry_s(self) -> float:
        try:
            return first_expiry_s(self.certificate.read_text(encoding="ascii", errors="replace"))
        except OSError as error:
            raise StartupError(f"tls_cert {self.certificate}: {error.strerror or error}") from error
        except ValueError as error:
            raise StartupError(f"tls_cert {self.certificate}: {error}") from error

    def _refuse_password(self) -> str:
        # Without this, OpenSSL would prompt for it on the terminal and block the broker.
        raise StartupError(
            f"tls_key {self.key}: the key has a password; provide an unencrypted key that the broker can read"
        )

    def _reason(self, error: ssl.SSLError) -> str:
        if error.reason == "KEY_VALUES_MISMATCH":
            return f"tls_key {self.key}: this is not the key of the certificate in {self.certificate}"
        words = f" ({error.reason})" if error.reason else ""
        return (
            f"tls_cert {self.certificate}, tls_key {self.key}: expected a certificate and its key in PEM format{words}"
        )

    def fingerprint(self) -> tuple[object, ...]:
        """A value that changes when a file is written or replaced."""
        return tuple(map(_file_fingerprint, (self.certificate, self.key, self.client_ca)))


def _file_fingerprint(file: Path | None) -> object:
    try:
        found = None if file is None else file.stat()
    except OSError as error:
        return error.errno
    return found and (found.st_mtime_ns, found.st_size, found.st_ino)


class TlsContext:
    """The TLS context for new connections, and the files it is loaded from."""

    def __init__(self, files: TlsFiles, *, required: bool = False, now_s: Callable[[], float] = time.time) -> None:
        """Read the files. Raises: StartupError."""
        self._files = files
        self._now_s = now_s
        self.required = required
        self._reload_error: str | None = None
        self.metrics = TlsMetrics()
        self.metrics.mode = "require" if required else "on"
        self._fingerprint = files.fingerprint()  # before reading, so that a change made meanwhile is noticed later
        self.context, self.expiry_s = files.load()
        self.certificate = files.certificate_der()
        """The certificate presented to clients, in DER."""
        self._note_expiry()

    @property
    def expires(self) -> datetime:
        """When the certificate expires."""
        return datetime.fromtimestamp(self.expiry_s, UTC)

    def reload(self) -> None:
        """Load the files again, for new connections."""
        self._fingerprint = self._files.fingerprint()
        try:
            loaded = *self._files.load(), self._files.certificate_der()
        except StartupError as error:
            _log.error("the TLS files cannot be used, so the previous ones stay in use", extra={"reason": str(error)})
            self._reload_error = str(error)
            return
        self._reload_error = None
        self.context, self.expiry_s, self.certificate = loaded
        _log.info("reloaded the TLS files", extra={"expires": self.expires.isoformat()})
        self._note_expiry()

    def client_context(self) -> ssl.SSLContext:
        """A context for connections to other brokers, which presents this broker's certificate. Raises: OSError."""
        return self._files.client_context()

    def reload_if_changed(self) -> None:
        """Load the files again if they have changed since the last attempt."""
        if self._files.fingerprint() != self._fingerprint:
            self.reload()

    async def watch(self, problems: Problems, sleep: Callable[[float], Awaitable[object]] = asyncio.sleep) -> None:
        """Reload changed files, and report what is wrong with them, every few seconds until cancelled."""
        while True:
            if self._reload_error is not None:
                problems.report(ProblemKind.TLS, f"the new TLS files cannot be used: {self._reload_error}")
            elif self.expiry_s <= self._now_s():
                problems.report(ProblemKind.TLS, f"the TLS certificate expired on {self.expires:%Y-%m-%d}; renew it")
            else:
                problems.clear(ProblemKind.TLS)
            await sleep(TLS_CHECK_INTERVAL_S)
            self.reload_if_changed()

    def _note_expiry(self) -> None:
        self.metrics.certificate_expiry_s = self.expiry_s
        left_s = self.expiry_s - self._now_s()
        if left_s < TLS_EXPIRY_WARNING_S:
            words = "expires soon" if left_s > 0 else "HAS EXPIRED: clients that verify it cannot connect"
            _log.warning(f"the TLS certificate {words}", extra={"expires": self.expires.isoformat()})


def open_tls(config: Config) -> TlsContext | None:
    """Set up TLS as configured; None if it is off.

    Raises:
        InvalidConfig: the settings do not fit together.
        StartupError: a file cannot be used.
    """
    if config.tls == "off":
        return None
    if config.tls_cert is None:
        for name, is_set in (
            (f"tls={config.tls}", config.tls != "auto"),
            ("tls_key", config.tls_key is not None),
            ("tls_client_ca", config.tls_client_ca is not None),
        ):
            if is_set:
                raise InvalidConfig(f"{name} needs a certificate: give its file as tls_cert, or set tls=off")
        return None
    if config.tls_client_ca is not None and config.tls == "auto" and config.authentication != "required":
        raise InvalidConfig(
            "clients without TLS would bypass tls_client_ca; choose one: tls=require to require a certificate from all,"
            " or tls=on to let them in"
        )
    files = TlsFiles(config.tls_cert, config.tls_key or config.tls_cert, config.tls_client_ca)
    return TlsContext(files, required=config.tls == "require")


# -- expiry of certificates --------------------------------------------------------------------------------------------

_BLOCK = re.compile(r"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)
_VERSION = 0xA0
_UTC_TIME, _GENERALIZED_TIME = 0x17, 0x18


def first_expiry_s(pem: str) -> float:
    """When the first of the certificates in a PEM text expires, in seconds since 1970.

    This is the only field that the broker parses itself, since `ssl` does not expose it (RFC 5280, section 4.1):

        Certificate     SEQUENCE
          tbs           SEQUENCE
            version     [0], absent in version 1
            serial      INTEGER
            signature   SEQUENCE
            issuer      SEQUENCE
            validity    SEQUENCE
              notBefore UTCTime (YYMMDDHHMMSSZ, years 1950 to 2049) or GeneralizedTime (YYYYMMDDHHMMSSZ)
              notAfter

    Raises: ValueError: there is no valid certificate in it.
    """
    blocks = _BLOCK.findall(pem)
    if not blocks:
        raise ValueError("the file contains no certificate")
    try:
        return min(_expiry_s(ssl.PEM_cert_to_DER_cert(block)) for block in blocks)
    except IndexError as error:
        raise ValueError("a certificate in the file is truncated") from error


def _expiry_s(certificate: bytes) -> float:
    _, tbs, _ = _element(certificate)
    kind, _, rest = _element(_element(tbs)[1])
    for _ in range(3 if kind == _VERSION else 2):
        _, _, rest = _element(rest)
    _, validity, _ = _element(rest)
    _, _, rest = _element(validity)
    kind, time, _ = _element(rest)
    if kind not in (_UTC_TIME, _GENERALIZED_TIME):
        raise ValueError("a certificate in the file has no expiry time")
    text = time.decode("ascii")
    if kind == _UTC_TIME:
        text = ("19" if text >= "50" else "20") + text
    return datetime.strptime(text, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC).timestamp()


def _element(data: bytes) -> tuple[int, bytes, bytes]:
    """The first element of a DER encoding: its tag, its content, and the rest of the data."""
    size = data[1]
    start = 2
    if size & 0x80:
        start += size & 0x7F
        size = int.from_bytes(data[2:start])
    return data[0], data[start : start + size], data[start + size :]
