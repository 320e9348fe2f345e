"""Secrets that belong to one app, so that two apps can give the same variable different values.

One encrypted ledger record holds all secrets of an app as JSON. A whole `.env` file is therefore stored atomically, and
counts once against the mesh's limit on secrets.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import NamedTuple

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import NO_SECRET, PutSecret, RemoveSecret
from daemon.api.clock import wall_ms
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import ConflictError, ExhaustedError, FailedError, FreecloudError, MissingError
from scheduler.manifest.app_secrets import APP_SECRETS

BYTES_MAX = 60 * 1024
"""Of one app's record. With the cipher's overhead, it stays below the ledger's limit for one secret."""

ATTEMPTS = 5


class Variable(NamedTuple):
    """One secret of an app."""

    value: str
    updated_ms: int


Variables = dict[str, Variable]


def expand_app_secrets(values: Mapping[str, str]) -> dict[str, str]:
    """Replace an app's record with its variables. Secrets that the manifest names, and DATABASE_URL, take priority."""
    own: dict[str, str] = {}
    named: dict[str, str] = {}
    for name, value in values.items():
        if name.startswith(APP_SECRETS):
            own.update({key: variable.value for key, variable in _decode(value).items()})
        else:
            named[name] = value
    return own | named


async def remove_app_secrets(ledger: Ledger, app: str, *, deadline: float) -> None:
    """Delete the secrets of an app that was removed, so that a later app of that name does not get them.

    Raises:
        FailedError: They may still be stored.
    """
    try:
        await ledger.read_barrier(deadline=deadline)
        if APP_SECRETS + app in ledger.state.secrets:
            await ledger.propose(RemoveSecret(APP_SECRETS + app), deadline=deadline)
    except MissingError:
        return  # a concurrent removal deleted them
    except FreecloudError as error:
        what = f"{app} was removed, but its secrets may still be stored"
        raise FailedError(what, why=str(error), hint=f"see `freecloud secrets list --app {app}`") from error


class AppSecrets:
    """Reads and changes the secrets of apps."""

    def __init__(self, ledger: Ledger, sealed: SealedSecrets) -> None:
        self._ledger = ledger
        self._sealed = sealed

    def apps(self) -> list[str]:
        """List the apps that have a record, whether they are deployed yet or not."""
        names = self._ledger.state.secrets
        return sorted(name.removeprefix(APP_SECRETS) for name in names if name.startswith(APP_SECRETS))

    def read(self, app: str) -> Variables:
        """Return an app's secrets from this node's copy of the ledger."""
        name = APP_SECRETS + app
        return _decode(self._sealed.plain(name).decode()) if name in self._ledger.state.secrets else {}

    def preview(self, app: str, values: Mapping[str, str]) -> Variables:
        """Return the secrets that `update` would leave, without storing them.

        Raises:
            ExhaustedError: They would be too large.
        """
        variables = _merged(self.read(app), values)
        _encode(app, variables)
        return variables

    async def update(self, app: str, values: Mapping[str, str], *, deadline: float) -> Variables:
        """Set these secrets and keep the app's others. Return all of them."""
        return await self._change(app, lambda known: _merged(known, values), deadline)

    async def remove(self, app: str, name: str, *, deadline: float) -> None:
        """Remove one secret.

        Raises:
            MissingError: The app has no such secret.
        """

        def without(known: Variables) -> Variables:
            if name not in known:
                raise MissingError(
                    f"app {app} has no secret {name!r}", hint=f"see `freecloud secrets list --app {app}`"
                )
            return {key: variable for key, variable in known.items() if key != name}

        if not await self._change(app, without, deadline) and app not in self._ledger.state.apps:
            await self._ledger.propose(RemoveSecret(APP_SECRETS + app), deadline=deadline)  # no release lists it

    async def _change(self, app: str, change: Callable[[Variables], Variables], deadline: float) -> Variables:
        """Rewrite the record with compare-and-set, because another client or a key rotation may rewrite it too."""
        name = APP_SECRETS + app
        for _ in range(ATTEMPTS):
            await self._ledger.read_barrier(deadline=deadline)
            record, known = self._ledger.state.secrets.get(name), self.read(app)
            variables = change(known)
            if variables == known:
                return variables
            entry = PutSecret(self._sealed.seal(name, _encode(app, variables)), record.mark if record else NO_SECRET)
            try:
                committed = await self._ledger.propose(entry, deadline=deadline)
            except ConflictError:
                continue
            await self._ledger.wait_index(committed.index, deadline=deadline)
            return variables
        raise ConflictError(f"cannot change the secrets of {app}", why="other clients keep changing them")


def _merged(known: Variables, values: Mapping[str, str]) -> Variables:
    now = wall_ms()
    changed = {name: value for name, value in values.items() if name not in known or known[name].value != value}
    return known | {name: Variable(value, now) for name, value in changed.items()}


def _encode(app: str, variables: Variables) -> bytes:
    encoded = json.dumps(variables, ensure_ascii=False, separators=(",", ":")).encode()
    if len(encoded) > BYTES_MAX:
        why = f"they take {len(encoded)} bytes, and the limit is {BYTES_MAX >> 10} KiB"
        hint = "store large values with `freecloud secrets set NAME`, and list them under `secrets:` in app.yaml"
        raise ExhaustedError(f"the secrets of {app} are too large", why=why, hint=hint, code="limit.secret")
    return encoded


def _decode(text: str) -> Variables:
    return {name: Variable(*fields) for name, fields in json.loads(text).items()}
