"""The mesh's credentials for image registries. Each is a secret whose name no manifest can contain."""

from __future__ import annotations

import json
from dataclasses import field

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import PutSecret, RemoveSecret
from daemon.secrets.keys import KeyHolder
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.dataclass import dataclass
from mesh.errors import MissingError

PREFIX = "registry:"


@dataclass(frozen=True, slots=True)
class Login:
    username: str = field(repr=False)  # some registries take a token here
    password: str = field(repr=False)


class RegistryLogins:
    """Stores one login for each normalised `HOST[:PORT]`."""

    def __init__(self, ledger: Ledger, keys: KeyHolder) -> None:
        self._ledger = ledger
        self._sealed = SealedSecrets(ledger, keys)

    def hosts(self) -> dict[str, int]:
        """Return the time of each login, in milliseconds."""
        secrets = sorted(self._ledger.state.secrets.items())
        return {name.removeprefix(PREFIX): record.updated_ms for name, record in secrets if name.startswith(PREFIX)}

    def get(self, host: str) -> Login | None:
        if PREFIX + host not in self._ledger.state.secrets:
            return None
        fields = json.loads(self._sealed.plain(PREFIX + host))
        return Login(fields["username"], fields["password"])

    async def put(self, host: str, login: Login, *, deadline: float) -> None:
        value = json.dumps({"username": login.username, "password": login.password}).encode()
        committed = await self._ledger.propose(PutSecret(self._sealed.seal(PREFIX + host, value)), deadline=deadline)
        await self._ledger.wait_index(committed.index, deadline=deadline)

    async def remove(self, host: str, *, deadline: float) -> None:
        try:
            committed = await self._ledger.propose(RemoveSecret(PREFIX + host), deadline=deadline)
        except MissingError as error:
            raise MissingError(f"the mesh has no login for {host}", hint="see `freecloud registry list`") from error
        await self._ledger.wait_index(committed.index, deadline=deadline)
