"""Tracks the client sessions that this node proxies to attached PostgreSQL servers and to the managed one."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence

import trio

from query.attached.instances import HOLDER, MANAGED, Instance
from query.attached.managed import SESSIONS_MAX, ManagedServer
from query.attached.managed_relay import ManagedRelay
from query.attached.relay import AttachedRelay, Relay
from query.attached.scratch_relay import ScratchRelay
from query.attached.urls import InstanceUrls
from query.catalog.catalog import Catalog
from query.catalog.definitions import INSTANCE_SECRET, Role
from query.catalog.privileges import FULL_ACCESS, may
from query.errors import SqlError
from query.pgwire.framing import FatalError

THREADS_MAX = 8
"""For the logins to one instance, so that a dead one does not delay the others; and for all cancel requests."""


class Relays:
    """Counts the proxied sessions by role, and ends them when their right or their database is gone."""

    def __init__(self, urls: InstanceUrls, read_catalog: Callable[[], Catalog]) -> None:
        self._urls, self._read_catalog = urls, read_catalog
        self._managed = ManagedServer(urls.postgres_socket)
        self._roles: dict[Relay, int] = {}
        self._logins: dict[str, trio.CapacityLimiter] = {}
        self._cancels = trio.CapacityLimiter(THREADS_MAX)
        urls.on_removed = self._end_all

    def count(self, role: int) -> int:
        """Count a role's sessions on attached servers."""
        return sum(each == role and not relay.has_own_limit for relay, each in self._roles.items())

    def begin(
        self,
        instance: Instance,
        role: int,
        options: Mapping[str, str],
        role_settings: Iterable[tuple[str, str]] = (),
        *,
        is_reader: bool = False,
    ) -> Relay:
        """Register a session for a role that has ALL, or with `is_reader` only SELECT. The caller must close it."""
        assert instance.role == MANAGED or not is_reader, "only the managed server has a role for readers"
        if instance.role == HOLDER:
            what = f'database "{instance.name}" is not currently accepting connections'
            raise SqlError("55000", what, detail="It is attached as a holder of shards.")
        relay: Relay
        if instance.role == MANAGED:
            self._check_room()
            relay = ManagedRelay(instance, options, self._roles.__delitem__, self._urls, self._managed, is_reader)
        else:
            logins = self._logins.setdefault(instance.secret, trio.CapacityLimiter(THREADS_MAX))
            relay = AttachedRelay(instance, options, self._roles.__delitem__, self._urls, logins, self._cancels)
        return self._register(relay, role, role_settings, "r" if is_reader else FULL_ACCESS)

    async def scratch_parents(self, databases: Sequence[Instance]) -> list[Instance]:
        """Return those of these managed databases that may have scratch databases."""
        names = await self._managed.scratch_parents(each.name for each in databases)
        return [each for each in databases if each.name in names]

    def begin_scratch(
        self,
        name: str,
        parents: Sequence[Instance],
        role: int,
        options: Mapping[str, str],
        role_settings: Iterable[tuple[str, str]],
    ) -> Relay:
        """Register a session on a scratch database of one of `parents`. Its login fails if there is none."""
        self._check_room()
        relay = ScratchRelay(name, parents, options, self._roles.__delitem__, self._urls, self._managed)
        return self._register(relay, role, role_settings, FULL_ACCESS)

    def _register(self, relay: Relay, role: int, role_settings: Iterable[tuple[str, str]], privilege: str) -> Relay:
        def is_admitted() -> bool:
            catalog = self._read_catalog()
            login, database = catalog.find(role), catalog.find(relay.instance.oid)
            if not isinstance(login, Role) or "l" not in login.attributes or not isinstance(database, Instance):
                return False
            return may(catalog, login, database, privilege) or may(catalog, login, database, FULL_ACCESS)

        relay.add_role_settings(role_settings)
        relay.is_admitted = is_admitted
        self._roles[relay] = role
        return relay

    def _check_room(self) -> None:
        if sum(each.has_own_limit for each in self._roles) >= SESSIONS_MAX:
            detail = f"This node has {SESSIONS_MAX} connections to the PostgreSQL server."
            raise SqlError("53300", "sorry, too many clients already", detail=detail, hint="Use a connection pool.")

    def _end_all(self, secret_name: str) -> None:
        self._logins.pop(secret_name, None)
        for relay in self._roles:
            if relay.instance.id == secret_name.removeprefix(INSTANCE_SECRET):
                how = "dropped" if relay.instance.role == MANAGED else "detached"
                what = f'terminating connection because database "{relay.instance.name}" was {how}'
                relay.end(FatalError("57P01", what))
