"""One attempt to get a certificate: run the ACME client, publish its challenge, and store the result or the failure."""

from __future__ import annotations

import json
import sys
from typing import Any

import trio
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_domains import Order, SetChallenge, for_domains
from consensus.ledger.ledger_entries import Entry, PutSecret
from consensus.ledger.ledger_facts import LEDGER_LIMITS
from daemon.apps.domains.certificates import ACCOUNT_KEY, PREFIX, Certificates, StoredCertificate
from daemon.apps.domains.renewal import ATTEMPT_MS, Authority, Issued, failure
from daemon.base.children import Child, spawn
from daemon.base.clock import deadline_in
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import FailedError, FreecloudError

PROGRAM = (sys.executable, "-P", "-m", "daemon.apps.domains.acme_client")

PROPOSE_S = 10.0
CHILD_S = ATTEMPT_MS / 1000 - 2 * PROPOSE_S
"""Leaves time to store the account key before, and the result after."""

POLLING_S = CHILD_S - 10
MESSAGE_BYTES_MAX = 48 * 1024
CHALLENGE_CHARACTERS_MAX = 512


class Issuer:
    """Obtains an HTTPS certificate for an app's domain by ACME, and stores it or the failure in the cluster state.

    The caller must first record the attempt in the cluster state.
    """

    def __init__(self, ledger: Ledger, sealed: SealedSecrets, certificates: Certificates) -> None:
        self._ledger = ledger
        self._sealed = sealed
        self._certificates = certificates

    async def attempt(self, order: Order, authority: Authority) -> None:
        """Store a new certificate, or record why there is none.

        Raises:
            FreecloudError: The failure could not be recorded.
        """
        try:
            self._check_room(order.name)
            result = await self._run_client(order, authority)
            if "pem" in result:
                issued = Issued(authority.directory, result["not_before_ms"], result["not_after_ms"])
                certificate = StoredCertificate(issued, result["pem"].encode())
                await self._propose(PutSecret(self._certificates.seal(order.name, certificate)))
                return
            failed = failure(order, result["problem"], result["detail"], result["retry_after_ms"])
        except FreecloudError as error:
            failed = failure(order, "failed", str(error))
        await self._propose(for_domains(failed))

    def _check_room(self, name: str) -> None:
        """A certificate that cannot be stored would still count against the authority's rate limits."""
        if len(self._ledger.state.secrets.keys() | {PREFIX + name, ACCOUNT_KEY}) > LEDGER_LIMITS.secrets:
            what = f"the mesh has reached its limit of {LEDGER_LIMITS.secrets} secrets"
            raise FailedError(what, hint="remove secrets or domains that are not used")

    async def _run_client(self, order: Order, authority: Authority) -> dict[str, Any]:
        request = {
            "name": order.name,
            "directory": authority.directory,
            "email": authority.email,
            "ca_bundle": authority.ca_bundle,
            "account_key": await self._account_key(),
            "seconds": POLLING_S,
        }
        with trio.move_on_after(CHILD_S):
            async with spawn(PROGRAM, "the ACME client", stderr=None) as child:
                message = await _exchange(child, request)
                while "token" in message:
                    if len(message["answer"]) > CHALLENGE_CHARACTERS_MAX:
                        raise FailedError(f"the ACME challenge is longer than {CHALLENGE_CHARACTERS_MAX} characters")
                    challenge = SetChallenge(order.name, order.index, message["token"], message["answer"])
                    await self._propose(for_domains(challenge))
                    message = await _exchange(child, {})
                return message
        raise FailedError(f"the certificate authority did not finish the order within {CHILD_S:.0f} s")

    async def _account_key(self) -> str:
        """Return the key of the mesh's ACME account, creating it on first use."""
        if ACCOUNT_KEY in self._ledger.state.secrets:
            return self._sealed.plain(ACCOUNT_KEY).decode()
        pem = ec.generate_private_key(ec.SECP256R1()).private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        await self._propose(PutSecret(self._sealed.seal(ACCOUNT_KEY, pem)))
        return pem.decode()

    async def _propose(self, entry: Entry) -> None:
        await self._ledger.propose(entry, deadline=deadline_in(PROPOSE_S))


async def _exchange(child: Child, request: dict[str, Any]) -> dict[str, Any]:
    """Send one line to the client and return its next line."""
    await child.send(request)
    line = b""
    while not line.endswith(b"\n"):
        if not (piece := await child.pipes.receive_some(MESSAGE_BYTES_MAX)):
            raise FailedError("the ACME client exited unexpectedly", hint="see the leader's daemon log")
        line += piece
        if len(line) > MESSAGE_BYTES_MAX:
            raise FailedError(f"the certificate chain is larger than {MESSAGE_BYTES_MAX >> 10} KiB")
    message: dict[str, Any] = json.loads(line)
    return message
