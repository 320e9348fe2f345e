"""The secret from which SCRAM derives mock salts for roles that do not exist (`query.pgwire.scram.stand_in`).

Like a real salt, it must be the same on all nodes and never change, or comparing two replies would reveal which roles
exist. It is first derived from the data key, so logins need no quorum and all nodes propose the same value. It is then
stored as a mesh secret, so that it survives key rotation.
"""

from __future__ import annotations

import hmac

import trio

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import PutSecret
from daemon.secrets.keys import DATA, KeyHolder
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import DamagedError, FreecloudError, MissingError

NAME = "sql:salt"
"""No secret of a user's can be called so."""

PROPOSE_S = 10.0
RETRY_S = 60.0


class SqlSalt:
    """Manages the mesh-wide secret for the fake SCRAM salts that hide from a client whether a SQL role exists.

    Args:
        own: The fallback value until a joining node has received the cluster state.
    """

    def __init__(self, ledger: Ledger, keys: KeyHolder, sealed: SealedSecrets, own: bytes) -> None:
        self._ledger = ledger
        self._keys = keys
        self._sealed = sealed
        self._own = own

    def value(self) -> bytes:
        try:
            return self._sealed.plain(NAME)
        except MissingError, DamagedError:
            ring = self._keys.ring(self._ledger.state.keys, DATA)
            return hmac.digest(ring[0][1], b"sql-salt", "sha256") if ring else self._own

    async def keep(self) -> None:
        """Returns when it is among the secrets. Logins do not depend on that: it is tried again and again."""
        while NAME not in self._ledger.state.secrets:
            try:
                await self._propose(trio.current_time() + PROPOSE_S)
            except FreecloudError:
                await trio.sleep(RETRY_S)

    async def _propose(self, deadline: float) -> None:
        await self._ledger.read_barrier(deadline=deadline)
        committed = await self._ledger.propose(PutSecret(self._sealed.seal(NAME, self.value())), deadline=deadline)
        await self._ledger.wait_index(committed.index, deadline=deadline)
