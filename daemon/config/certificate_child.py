"""Runs the child process that checks or creates the API's certificate for browsers, and builds a TLS context."""

from __future__ import annotations

import ipaddress
import os
import ssl
import sys
from collections.abc import Mapping, Sequence
from dataclasses import field
from pathlib import Path

import trio

from daemon.base.children import spawn
from mesh.dataclass import dataclass
from mesh.errors import FailedError, UsageError
from mesh.loop.linux_calls import memory_file

PROGRAM = (sys.executable, "-P", "-m", "daemon.config.certificate_tool")
NAME = "the process that loads the API's certificate"
CHILD_S = 30.0

RENEW_BEFORE_S = 30 * 86_400
"""A self-signed certificate is replaced this long before it expires."""


@dataclass(frozen=True, slots=True)
class Certificate:
    """The TLS certificate that this node's API presents to browsers, with its private key."""

    chain_pem: str
    key_pem: str = field(repr=False)
    fingerprint: str  # SHA-256, as `openssl x509 -fingerprint -sha256` prints it
    names: Sequence[str]
    not_before_s: float
    not_after_s: float

    def covers(self, host: str) -> bool:
        try:
            return str(ipaddress.ip_address(host)) in self.names
        except ValueError:
            return host in self.names or f"*.{host.partition('.')[2]}" in self.names


async def read_certificate(certificate: Path, key: Path | None) -> tuple[Certificate, ssl.SSLContext]:
    """Load the owner's certificate.

    Raises:
        UsageError: A file cannot be used.
        FailedError: The child process failed.
    """
    found = await _run({"certificate": str(certificate), "key": str(key or certificate)})
    return found, _context(found, f"cannot use {certificate} as tls_cert")


async def self_signed_certificate(
    key_pem: str, stored: Path, required: Sequence[str], hosts: Sequence[str]
) -> tuple[Certificate, ssl.SSLContext]:
    """Load the stored certificate if it is still good and names the required hosts, else create one.

    Raises:
        FailedError: The child process failed.
    """
    found = await _run({"key_pem": key_pem, "stored": str(stored), "required": required, "hosts": hosts})
    return found, _context(found, f"cannot load {stored}")


def server_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.num_tickets = 0
    return context


def _context(certificate: Certificate, what: str) -> ssl.SSLContext:
    context = server_context()
    context.set_alpn_protocols(["http/1.1"])
    try:
        # The `ssl` module reads keys only from a path, and this key must not reach a disk.
        with os.fdopen(memory_file("pem"), "w") as file:
            file.write(certificate.chain_pem + certificate.key_pem)
            file.flush()
            context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
    except ssl.SSLError as error:
        why = f"OpenSSL refuses it: {str(error.reason or error).lower().replace('_', ' ')}"
        raise UsageError(what, why=why) from error
    except OSError as error:
        raise FailedError(what, why=error.strerror or str(error)) from error
    return context


async def _run(job: Mapping[str, object]) -> Certificate:
    with trio.move_on_after(CHILD_S):
        async with spawn(PROGRAM, NAME, stderr=None) as child:
            await child.send(job)
            return Certificate(**(await child.receive())["result"])
    raise FailedError(f"{NAME} failed", why=f"it did not finish within {CHILD_S:.0f} s")
