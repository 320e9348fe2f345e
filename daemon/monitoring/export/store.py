"""Stores the list of telemetry destinations (the external services to send to) in the cluster state.

One internal secret (encrypted, and not listed to users) holds the whole list. A change is therefore atomic, and key
rotation covers it like any other secret.
"""

from __future__ import annotations

from collections.abc import Callable

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import NO_SECRET, PutSecret
from daemon.monitoring.export.destinations import Destination, decode, encode
from daemon.monitoring.export.messages import RECORD
from daemon.secrets.keys import KeyHolder
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import ConflictError

ATTEMPTS = 10

Destinations = dict[str, Destination]


class DestinationStore:
    def __init__(self, ledger: Ledger, keys: KeyHolder) -> None:
        self._ledger = ledger
        self._secrets = SealedSecrets(ledger, keys)

    def read(self) -> Destinations:
        """Decrypt this node's copy.

        Raises:
            MissingError: This node does not have the key yet.
            DamagedError: The record cannot be decrypted.
        """
        return decode(self._secrets.plain(RECORD)) if RECORD in self._ledger.state.secrets else {}

    async def change(self, change: Callable[[Destinations], Destinations], *, deadline: float) -> None:
        """Rewrite the record with compare-and-set, because another client or a key rotation may rewrite it too."""
        for _ in range(ATTEMPTS):
            await self._ledger.read_barrier(deadline=deadline)
            record = self._ledger.state.secrets.get(RECORD)
            secret = self._secrets.seal(RECORD, encode(change(self.read()).values()))
            entry = PutSecret(secret, record.mark if record else NO_SECRET)
            try:
                committed = await self._ledger.propose(entry, deadline=deadline)
            except ConflictError:
                continue
            await self._ledger.wait_index(committed.index, deadline=deadline)
            return
        raise ConflictError("cannot change the telemetry destinations", why="other clients keep changing them")
