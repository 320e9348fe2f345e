"""Runs the child process that checks or creates the API's certificate for browsers, and builds a TLS context."""

from __future__ import annotations

import ipaddress
import json
import os
import ssl
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import field
from pathlib import Path

from daemon.base.child_env import child_env
from mesh.dataclass import dataclass
from mesh.errors import FailedError, UsageError
from mesh.loop.linux_calls import memory_file

PROGRAM = (sys.executable, "-P", "-m", "daemon.config.certificate_tool")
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


def read_certificate(certificate: Path, key: Path | None) -> tuple[Certificate, ssl.SSLContext]:
    """Load the owner's certificate. This blocks.

    Raises:
        UsageError: A file cannot be used.
        FailedError: The child process failed.
    """
    found = _run({"certificate": str(certificate), "key": str(key or certificate)})
    return found, _context(found, f"cannot use {certificate} as tls_cert")


def self_signed_certificate(
    key_pem: str, stored: Path, required: Sequence[str], hosts: Sequence[str]
) -> tuple[Certificate, ssl.SSLContext]:
    """Load the stored certificate if it is still good and names the required hosts, else create one. This blocks.

    Raises:
        FailedError: The child process failed.
    """
    found = _run({"key_pem": key_pem, "stored": str(stored), "required": required, "hosts": hosts})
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


def _run(request: Mapping[str, object]) -> Certificate:
    what, stdin = "cannot load the API's certificate", json.dumps(request).encode()
    try:
        done = subprocess.run(
            PROGRAM, input=stdin, capture_output=True, cwd="/", env=child_env(os.environ), timeout=CHILD_S, check=False
        )
    except subprocess.TimeoutExpired as error:
        raise FailedError(what, why=f"the helper process did not finish within {CHILD_S:.0f} s") from error
    except OSError as error:
        raise FailedError(what, why=f"the helper process did not start: {error.strerror}") from error
    if done.returncode != 0:
        last_line = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise FailedError(what, why=f"the helper process exited with status {done.returncode} {last_line}".strip())
    answer = json.loads(done.stdout)
    if "what" in answer:
        raise UsageError(answer["what"], why=answer["why"], hint=answer["hint"])
    return Certificate(**answer)
