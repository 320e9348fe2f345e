"""TLS for the API beyond loopback, with one certificate that tokens pin and another for browsers.

An API token pins the node's Ed25519 certificate, which browsers do not support. They get the owner's certificate or a
self-signed P-256 one. Every client that accepts Ed25519 gets the pinned certificate, unless the owner has set `names`
or `tls_cert`. Then only a client that sends neither a server name nor ALPN gets it, as the CLI of every version does.
The choice grants nothing: each client verifies what it gets. The S3 port always serves the certificate for browsers.

The files are checked when a client connects or asks for the status, so an idle node has no timer for them.
"""

from __future__ import annotations

import base64
import re
import socket
import ssl
import time
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

import trio

from daemon.base.clock import when
from daemon.config.api_settings import split_name
from daemon.config.api_urls import api_origin, configured_hosts, machine_addresses, s3_hosts, s3_origin
from daemon.config.certificate_child import (
    RENEW_BEFORE_S,
    Certificate,
    read_certificate,
    self_signed_certificate,
    server_context,
)
from daemon.config.config import Config, is_loopback, split_address
from daemon.config.home import write_atomically
from daemon.documents.certificate import ApiCertificate
from daemon.documents.status import Addresses
from mesh.errors import FailedError, FreecloudError, UsageError
from mesh.http.client_hello import ClientHello
from mesh.security.identity import Identity

SELF_SIGNED = "api-cert.pem"

RELOAD_WAIT_S = 5.0
"""A client waits this long for a reload, and then gets the previous certificate."""

RETRY_S = 60.0
EXPIRY_WARNING_S = 14 * 86_400

P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
P256_PKCS8_PREFIX = bytes.fromhex("3041020100301306072a8648ce3d020106082a8648ce3d030107042730250201010420")
"""A P-256 private key in PKCS #8 is this prefix and the 32-byte scalar (RFC 5915)."""


def api_tls(identity: Identity, address: str) -> ssl.SSLContext | None:
    """Return the context with the pinned certificate, or None on loopback."""
    if is_loopback(address):
        return None
    context = server_context()
    context.load_cert_chain(identity.pem_path)
    return context


def expects_pinned_certificate(hello: ClientHello, *, has_public_name: bool) -> bool:
    return hello.accepts_ed25519 and not (has_public_name and (hello.has_server_name or hello.has_alpn))


def derive_key_pem(identity: Identity) -> str:
    """Derive the self-signed certificate's key one way from the node's key, so that it is never stored."""
    scalar = int.from_bytes(identity.derive_key("api-tls")) % (P256_ORDER - 1) + 1
    encoded = base64.encodebytes(P256_PKCS8_PREFIX + scalar.to_bytes(32)).decode()
    return f"-----BEGIN PRIVATE KEY-----\n{encoded}-----END PRIVATE KEY-----\n"


class ApiTls:
    """The certificates of the API's listener. A problem with them is a warning and never stops the node."""

    def __init__(self, config: Config, identity: Identity, addresses: Addresses) -> None:
        self._config = config
        self._identity = identity
        self._addresses = addresses
        self._pinned = api_tls(identity, addresses["http"])
        self._stored = config.home / SELF_SIGNED
        self.is_enabled = self._pinned is not None
        s3 = addresses.get("s3")
        self._is_needed = self.is_enabled or (s3 is not None and not is_loopback(s3))
        self.certificate: Certificate | None = None
        self.is_self_signed = True
        self._context: ssl.SSLContext | None = None
        self._problems: list[str] = []
        self._stamps: object = None
        self._due_s = float("inf")
        self._wanted, self._reloaded = trio.Event(), trio.Event()

    @property
    def path(self) -> Path | None:
        """The file of the certificate that browsers get."""
        return self._stored if self.is_self_signed else self._config.api.certificate

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Load the certificate for browsers, then reload it on demand."""
        if self._is_needed:
            await self._reload()
        task_status.started()
        while self._is_needed:
            await self._wanted.wait()
            await self._reload()
            self._reloaded.set()
            self._wanted, self._reloaded = trio.Event(), trio.Event()

    async def choose(self, hello: ClientHello) -> ssl.SSLContext:
        """Return the context for a client's handshake."""
        assert self._pinned is not None, "a loopback API has no TLS"
        settings = self._config.api
        if expects_pinned_certificate(hello, has_public_name=bool(settings.names or settings.certificate)):
            return self._pinned
        await self.refresh()
        return self._context or self._pinned

    async def choose_for_s3(self, hello: ClientHello) -> ssl.SSLContext:
        """Return the context for a client of the S3 port. Without a certificate, the handshake fails."""
        await self.refresh()
        return self._context or server_context()

    async def refresh(self) -> None:
        """Wait for a reload if a file has changed or a renewal is due."""
        if self._request_reload():
            with trio.move_on_after(RELOAD_WAIT_S):
                await self._reloaded.wait()

    async def describe(self) -> ApiCertificate:
        await self.refresh()
        found = self.certificate
        return {
            "source": "none" if found is None else "self-signed" if self.is_self_signed else "file",
            "fingerprint": found.fingerprint if found else None,
            "names": list(found.names) if found else [],
            "expires_at": when(int(found.not_after_s * 1000)) if found else None,
            "path": str(self.path) if found else None,
            "warnings": self.warnings(),
        }

    def warnings(self) -> list[str]:
        """Return the problems as of the last load. If that is out of date, a reload starts in the background."""
        self._request_reload()
        if not self._is_needed and self._config.api.certificate is not None:
            return [f"tls_cert has no effect, because the API listens only on {self._addresses['http']}; see --http"]
        if self.certificate is None or self.is_self_signed:
            return list(self._problems)
        origin = api_origin if self.is_enabled else s3_origin
        host = urlsplit(origin(self._config, self._addresses)).hostname or ""
        found = certificate_warnings(self.certificate, host, time.time())
        return [*self._problems, *(f"the API's certificate {self.path} {text}" for text in found)]

    def _request_reload(self) -> bool:
        if self._is_needed and (time.time() >= self._due_s or self._read_stamps() != self._stamps):
            self._wanted.set()
        return self._wanted.is_set()

    def _read_stamps(self) -> list[object]:
        return [_stamp(path) for path in (self._config.api.certificate, self._config.api.key, self._stored) if path]

    async def _reload(self) -> None:
        # The stamps are read first, so a file that changes during the load is loaded again.
        stamps, settings = self._read_stamps(), self._config.api
        problems: list[str] = []
        due_s = float("inf")
        if settings.certificate is not None:
            try:
                self.certificate, self._context = await read_certificate(settings.certificate, settings.key)
                self.is_self_signed = False
            except (UsageError, FailedError) as error:
                instead = "a self-signed" if self.is_self_signed else "the previous"
                problems.append(f"browsers get {instead} certificate: {error}")
                if isinstance(error, FailedError):  # the files may be fine
                    due_s = time.time() + RETRY_S
        if self.is_self_signed:
            try:
                certificate = await self._load_self_signed()
                due_s = min(due_s, certificate.not_after_s - RENEW_BEFORE_S)
                if await trio.to_thread.run_sync(_store, self._stored, certificate.chain_pem.encode()):
                    stamps[-1] = _stamp(self._stored)
            except FreecloudError as error:
                effect = "may change" if self.certificate else "is missing, so browsers cannot connect"
                problems.append(f"the API's self-signed certificate {effect}: {error}")
                due_s = time.time() + RETRY_S
        self._stamps, self._problems, self._due_s = stamps, problems, due_s

    async def _load_self_signed(self) -> Certificate:
        """Load the certificate, or create one if it lacks a host that clients are likely to use.

        Users have to accept each new certificate. So the machine's name and main address count only if the owner has
        chosen no host, and its other addresses, which come and go with VPNs and bridges, never do.
        """
        chosen = [*configured_hosts(self._config, self._addresses), *s3_hosts(self._config, self._addresses)]
        has_ipv6 = any(each.startswith("[") for each in (self._addresses["http"], self._addresses.get("s3", "")))
        name, addresses = socket.gethostname(), machine_addresses(ipv6=has_ipv6)
        required = [*(chosen or _usable(name, *addresses[:1])), *_usable(split_address(self._addresses["mesh"])[0])]
        hosts = _usable(name, *addresses, "localhost", "127.0.0.1", "::1")
        names = [split_name(name)[0] for name in self._config.api.names]
        hosts += [f"*.{name}" for name in names if re.fullmatch(r".+\.[a-z][a-z0-9-]*", name)]  # for websites
        key_pem = derive_key_pem(self._identity)
        certificate, self._context = await self_signed_certificate(key_pem, self._stored, required, hosts)
        self.certificate = certificate
        return certificate


def certificate_warnings(certificate: Certificate, link_host: str, now_s: float) -> list[str]:
    """List the reasons why browsers reject the owner's certificate, or soon will."""
    found = []
    lifetime_s = certificate.not_after_s - certificate.not_before_s
    if now_s < certificate.not_before_s:
        found.append(f"is not valid until {_date(certificate.not_before_s)}; check this machine's clock")
    elif now_s > certificate.not_after_s:
        found.append(f"expired on {_date(certificate.not_after_s)}; renew it")
    elif certificate.not_after_s - now_s < min(EXPIRY_WARNING_S, lifetime_s / 6):
        found.append(f"expires on {_date(certificate.not_after_s)}; renew it")
    if not certificate.names:
        found.append("has no subject alternative name, which browsers require")
    elif not certificate.covers(link_host):
        valid = ", ".join(certificate.names[:3])
        found.append(f"is not valid for {link_host}, which links use; start `names` with one of its hosts ({valid})")
    return found


def _usable(*hosts: str) -> list[str]:
    """Return the hosts that a certificate can name, in lower case."""
    valid = (host.lower() for host in hosts if re.fullmatch(r"[A-Za-z0-9.:-]+", host))
    return [host for host in valid if host not in ("0.0.0.0", "::")]  # noqa: S104


def _date(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(seconds))


def _stamp(path: Path) -> object:
    """Return a value that changes with the file's content or mode, and with the target of a symbolic link."""
    try:
        status = path.stat()
    except OSError as error:
        return error.errno
    return status.st_ino, status.st_size, status.st_ctime_ns


def _store(path: Path, content: bytes) -> bool:
    """Write the file unless it has this content. Return whether it was written."""
    with suppress(OSError):  # an unreadable file is replaced
        if path.stat().st_size == len(content) and path.read_bytes() == content:
            return False
    write_atomically(path, content)
    return True
