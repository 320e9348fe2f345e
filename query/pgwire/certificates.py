"""The certificates of a SQL port.

A port beyond loopback has a stable Ed25519 certificate, which clients on other machines pin. Some TLS libraries cannot
use Ed25519. Those clients, and all clients of a loopback port, get a temporary P-256 certificate that nothing verifies.
A child process creates it when it is first needed, so that the server never loads the X.509 library.
"""

from __future__ import annotations

import logging
import os
import ssl
import sys
from collections.abc import Mapping
from math import inf

import trio

from mesh.http.client_hello import ClientHello
from mesh.security.key_file import in_memory

logger = logging.getLogger(__name__)

PROGRAM = (sys.executable, "-P", "-m", "mesh.security.self_signed")
CHILD_S = 30.0
RETRY_S = 10.0


class ServerCertificates:
    """Chooses the TLS context for each client.

    Args:
        pinned_pem: The stable key and certificate, or "".
        environment: The child process's variables, if not this process's.
    """

    def __init__(self, pinned_pem: str = "", environment: Mapping[str, str] | None = None) -> None:
        self._pinned = _context(pinned_pem) if pinned_pem else None
        self._temporary: ssl.SSLContext | None = None
        self._environment = environment
        self._creating = trio.Lock()
        self._retry_at = -inf

    async def prepare(self) -> bool:
        """Return whether TLS can be offered. If not, clients that only prefer it can still connect."""
        return (self._pinned or await self._load_temporary()) is not None

    async def choose(self, hello: ClientHello) -> ssl.SSLContext:
        """Return the context for a client's handshake."""
        if self._pinned is not None and hello.accepts_ed25519:
            return self._pinned
        context = await self._load_temporary() or self._pinned
        assert context is not None, "`prepare` comes first"
        return context

    async def _load_temporary(self) -> ssl.SSLContext | None:
        if self._temporary is None:
            async with self._creating:
                if self._temporary is None and trio.current_time() >= self._retry_at:
                    try:
                        self._temporary = _context(await self._create())
                    except OSError as error:
                        logger.warning("cannot create a TLS certificate for the SQL port: %s", error)
                        self._retry_at = trio.current_time() + RETRY_S
        return self._temporary

    async def _create(self) -> str:
        with trio.move_on_after(CHILD_S):
            done = await trio.run_process(
                PROGRAM, capture_stdout=True, capture_stderr=True, check=False, cwd="/", env=self._environment
            )
            if done.returncode != 0:
                last_line = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
                raise ChildProcessError(f"the child process exited with status {done.returncode} {last_line}".strip())
            return done.stdout.decode()
        raise TimeoutError(f"the child process did not finish within {CHILD_S:g} s")


def _context(pem: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2  # drivers are older than nodes
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET  # as in PostgreSQL
    context.num_tickets = 0
    path = in_memory(pem)
    try:
        context.load_cert_chain(path)
    finally:
        os.close(int(path.name))
    return context
