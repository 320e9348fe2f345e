"""The cluster state for the managed PostgreSQL server: its members, its settings and its databases.

`replica_rules` and `postgres_replication` have the rules that make failover safe.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.ledger.features import replica_rules as rules
from consensus.ledger.features.packages import LockedFile, PackageLock, is_valid
from consensus.ledger.features.postgres_records import (
    LEVEL,
    PAIR_LEVEL,
    PART,
    POSTGRES,
    STAR_LEVEL,
    BeginDatabase,
    BeginGeneration,
    ChangeChain,
    ChangeDatabase,
    Configure,
    ConfirmEpoch,
    CreateServer,
    Database,
    Deleted,
    DiscardCopies,
    DropDatabase,
    ForceRecovery,
    Origin,
    PostgresSnapshot,
    PutDatabase,
    RemoveServer,
    Server,
)
from consensus.ledger.features.postgres_replication import after_step
from consensus.ledger.features.replica_sets import Keep, Member, Retired, Step
from consensus.ledger.ledger_entries import Refused, Result
from consensus.ledger.ledger_facts import Context, Facts, conflict, done, missing, refused, usage
from mesh.added_fields import level_of
from mesh.errors import DamagedError, ProtocolError
from mesh.names import NodeId

DATABASES_MAX = 200
RETIRED_MAX, SETTINGS_MAX, EXTENSIONS_MAX = 256, 64, 64

ID, NAME, LOCALE = r"[0-9a-f]{16}", r"[a-z0-9][a-z0-9_-]{0,39}", r"[A-Za-z0-9_-]{0,64}"
"""Ids and names become parts of paths, SQL and configuration files."""

WHAT = "cannot change the PostgreSQL server"


class PostgresState:
    """The sub-state-machine for the managed server; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self, facts: Callable[[], Facts]) -> None:
        self._facts = facts
        self.server: Server | None = None
        self._databases: dict[str, Database] = {}
        self.databases: Mapping[str, Database] = MappingProxyType(self._databases)
        self._unfinished: dict[str, bool] = {}
        self.unfinished: Mapping[str, bool] = MappingProxyType(self._unfinished)
        """The databases that are being created (False) or dropped (True). They are not among `databases`."""
        self.unbound_apps: frozenset[str] = frozenset()
        """The existing apps whose databases were dropped. Their old releases must not get the built-in engine."""
        self.retired: tuple[Retired, ...] = ()
        self.dead_archives: tuple[str, ...] = ()
        """The ids of removed servers, until their archives are deleted."""

    def database_of(self, app: str) -> Database | None:
        return next((each for each in self._databases.values() if each.app == app), None) if app else None

    def remove_app(self, app: str) -> None:
        self.unbound_apps -= {app}

    def forget(self, node: NodeId) -> None:
        """Forget the retired copies of a node that was removed. The planner removes its member."""
        self.retired = tuple(each for each in self.retired if each.node != node)

    def run(self, payload: bytes, context: Context) -> Result:
        if self._facts().founded.feature_level < LEVEL:
            return refused("upgrade-needed", "this mesh cannot run PostgreSQL yet", hint="upgrade all trusted nodes")
        try:
            change: object = POSTGRES.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "this entry about PostgreSQL cannot be read", str(error))
        match change:
            case CreateServer():
                return self._create(change, context)
            case DiscardCopies() | Deleted():
                return self._tidy(change, context)
            case DropDatabase():
                return self._drop_database(change.name)
        server = self.server
        if server is None or getattr(change, "server", server.id) != server.id:
            return conflict(WHAT, "it was removed meanwhile")
        if getattr(change, "revision", server.revision) != server.revision:
            return conflict(WHAT, "its members changed meanwhile")
        match change:
            case ConfirmEpoch():
                return self._confirm(server, change, context)
            case ChangeChain():
                return self._change(server, change, context)
            case ForceRecovery():
                return self._recover(server, change, context)
            case BeginGeneration():
                self.server = replace(server, generation=server.generation + 1, revision=server.revision + 1)
                return done()
            case Configure():
                return self._configure(server, change)
            case RemoveServer():
                return self._remove(server, context)
            case BeginDatabase():
                return self._begin_database(change)
            case ChangeDatabase():
                return self._change_database(change, context)
            case PutDatabase():
                return self._put_database(change.database, context)
        return refused("unreadable", "this entry about PostgreSQL cannot be read")

    def _create(self, change: CreateServer, context: Context) -> Result:
        if self.server is not None:
            return conflict("cannot create the PostgreSQL server", "it exists already")
        if not re.fullmatch(ID, change.id) or not _are_valid(change.platform, change.files):
            return usage("invalid PostgreSQL server")
        if refusal := self._refuse_new(change.primary):
            return refusal
        chain, now_ms = (replace(change.primary, index=context.index),), context.time_ms
        server = Server(change.id, change.platform, change.files, chain, created_ms=now_ms, changed_ms=now_ms)
        self.server = replace(server, is_star=self._facts().founded.feature_level >= STAR_LEVEL)
        return done()

    def _confirm(self, server: Server, change: ConfirmEpoch, context: Context) -> Result:
        if why := rules.why_not_confirmed(server, (change.member, context.proposer), change.epoch):
            return conflict(WHAT, why)
        if not server.in_sync:
            self.server = replace(server, in_sync=True, origin=Origin.EXISTING, revision=server.revision + 1)
            self.retired = tuple(rules.after_barrier(self.retired, server))
        return done()

    def _change(self, server: Server, change: ChangeChain, context: Context) -> Result:
        step = change.step
        if step in (Step.COPY, Step.RELOCATE) and (refusal := self._refuse_new(change.member)):
            return refusal
        after = after_step(server, change, context.index)
        if after is None or (after.is_star and self._facts().founded.feature_level < STAR_LEVEL):
            return conflict(WHAT, f"the step {step.value} is not safe in its current state")
        has_data = server.origin is Origin.EXISTING
        retired = rules.retired_by_step(server, after, change.member_change, context.time_ms, has_data=has_data)
        self._retire(rules.keep_unchecked(retired, server.members, self._facts().founded.recovered_index))
        self.server = rules.as_revision(server, after, change.reason, context.time_ms)
        return done()

    def _recover(self, server: Server, change: ForceRecovery, context: Context) -> Result:
        member = replace(change.member, index=context.index)
        if change.origin is Origin.EXISTING:
            # Only its node knows whether a joiner's copy is complete.
            members = server.members if self._facts().founded.feature_level >= PAIR_LEVEL else server.copies
            if not rules.is_recoverable(member, members, self.retired) or self._facts().active(member.node) is None:
                return missing("that copy of the PostgreSQL server does not exist")
            if server.origin is not Origin.EXISTING and member.id == server.primary.id:
                return conflict(WHAT, "that member has no data yet")
        elif refusal := self._refuse_new(member):
            return refusal
        earlier, self.retired = self.retired, ()
        retired = rules.retired_after_recovery(earlier, server, member.id, context.time_ms)
        joiners = set(server.members) - set(server.copies)
        self._retire(rules.keep_unchecked(retired, joiners, self._facts().founded.recovered_index))
        generation = server.generation + (member.id != server.primary.id)
        after = rules.after_recovery(server, member, context.time_ms)
        self.server = replace(after, origin=change.origin, generation=generation)
        return done()

    def _configure(self, server: Server, change: Configure) -> Result:
        settings = {name: value for name, value in server.settings if name not in change.reset} | dict(change.settings)
        peaks = dict(server.peaks)
        peaks |= {name: max(value, peaks.get(name, value)) for name, value in settings.items()}
        if len(peaks) > SETTINGS_MAX or not all(re.fullmatch(NAME, name) for name in settings):
            return usage("invalid settings for the PostgreSQL server")
        if not _are_valid(server.platform, change.files or server.files):
            return usage("invalid packages for the PostgreSQL server")
        after = replace(server, files=change.files or server.files)
        if after.version.partition(".")[0] != server.version.partition(".")[0]:
            return usage(f"cannot upgrade PostgreSQL {server.version} to {after.version}", "the major version differs")
        if server.has_postgis and not after.has_postgis:
            return conflict(WHAT, "it got PostGIS meanwhile")
        self.server = replace(after, settings=tuple(sorted(settings.items())), peaks=tuple(sorted(peaks.items())))
        return done()

    def _remove(self, server: Server, context: Context) -> Result:
        if names := (*self._databases, *self._unfinished):
            return conflict("cannot remove the PostgreSQL server", f"it has the database {min(names)}")
        self.retired = tuple(replace(each, keep=Keep.NO) for each in self.retired)
        self._retire(Retired(each.id, each.node, Keep.NO, context.time_ms) for each in server.members)
        self.server, self.dead_archives = None, (*self.dead_archives, server.id)[-RETIRED_MAX:]
        return done()

    def _tidy(self, change: DiscardCopies | Deleted, context: Context) -> Result:
        if isinstance(change, DiscardCopies):
            self.retired = tuple(rules.after_discard(self.retired, change.ids))
        else:
            mine = {(copy, context.proposer) for copy in change.copies}
            self.retired = tuple(each for each in self.retired if (each.id, each.node) not in mine)
            self.dead_archives = tuple(each for each in self.dead_archives if each not in change.archives)
        return done()

    def _begin_database(self, change: BeginDatabase) -> Result:
        name = change.name
        if not re.fullmatch(NAME, name):
            return usage("invalid PostgreSQL database")
        if not change.is_drop and (name in self._databases or self._unfinished.get(name)):
            return conflict(f"cannot create the database {name}", "it was changed meanwhile")
        if refusal := self._refuse_another(name):
            return refusal
        if (known := self._databases.pop(name, None)) is not None and known.app in self._facts().apps:
            self.unbound_apps |= {known.app}
        self._unfinished[name] = change.is_drop
        return done()

    def _change_database(self, change: ChangeDatabase, context: Context) -> Result:
        if (known := self._databases.get(change.name)) is None:
            return missing(f"no database {change.name}")
        if change.app and known.app not in ("", change.app):
            return conflict(f"cannot give the database {known.name} to {change.app}", f"it belongs to {known.app}")
        extensions = tuple(sorted({*known.extensions, *change.extensions}))
        return self._put_database(replace(known, app=change.app or known.app, extensions=extensions), context)

    def _drop_database(self, name: str) -> Result:
        if self._databases.pop(name, None) is None and self._unfinished.pop(name, None) is None:
            return missing(f"no database {name}")
        return done()

    def _refuse_another(self, name: str) -> Refused | None:
        if len({name, *self._databases, *self._unfinished}) <= DATABASES_MAX:
            return None
        hint = "remove one with `freecloud db postgres drop`"
        return refused("limit.postgres", f"the PostgreSQL server has {DATABASES_MAX} databases", hint=hint)

    def _put_database(self, database: Database, context: Context) -> Result:
        known, names = self._databases.get(database.name), (database.name, database.app or "a", *database.extensions)
        if len(database.extensions) > EXTENSIONS_MAX or not all(re.fullmatch(NAME, name) for name in names):
            return usage("invalid PostgreSQL database")
        if level_of(database) > self._facts().founded.feature_level:
            what = f"the database {database.name} needs a newer version on every trusted node"
            return refused("upgrade-needed", what, hint="upgrade all trusted nodes")
        if not re.fullmatch(LOCALE, database.locale):
            return usage("invalid locale of a PostgreSQL database")
        if self._unfinished.get(database.name):
            return conflict(f"cannot create the database {database.name}", "it is being dropped")
        if refusal := self._refuse_another(database.name):
            return refusal
        if (other := self.database_of(database.app)) is not None and other.name != database.name:
            return conflict(f"cannot give the database {database.name} to {database.app}", f"it has {other.name}")
        self._unfinished.pop(database.name, None)
        self.unbound_apps -= {database.app}
        self._databases[database.name] = replace(database, created_ms=known.created_ms if known else context.time_ms)
        return done()

    def _refuse_new(self, member: Member) -> Refused | None:
        node = self._facts().active(member.node)
        used = {each.id for each in self.retired} | {each.id for each in (self.server.members if self.server else ())}
        if not re.fullmatch(ID, member.id) or member.id in used:
            return usage("invalid member of the PostgreSQL server")
        return None if node is not None and node.trusted else conflict(WHAT, "that node is not a trusted member")

    def _retire(self, copies: Iterable[Retired]) -> None:
        """Record former members. Nothing deletes a directory that the limit pushes out of the list."""
        self.retired = (*self.retired, *(each for each in copies if self._facts().active(each.node)))[-RETIRED_MAX:]

    def snapshot(self, at: int) -> bytes:
        databases = tuple(self._databases[name] for name in sorted(self._databases))
        state = PostgresSnapshot(self.server, databases, self.retired, self.dead_archives)
        state = replace(state, unfinished=tuple(sorted(self._unfinished.items())))
        state = replace(state, unbound_apps=tuple(sorted(self.unbound_apps)))
        return b"" if state == PostgresSnapshot() else POSTGRES.encode(state)

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        state = _read(payload)
        self.unbound_apps = frozenset(state.unbound_apps)
        self._unfinished.clear()
        self._unfinished.update(state.unfinished)
        self._databases.clear()
        self._databases.update({each.name: each for each in state.databases})
        self.server, self.retired, self.dead_archives = state.server, state.retired, state.dead_archives


def _are_valid(platform: str, files: tuple[LockedFile, ...]) -> bool:
    lock = PackageLock(f"{'0' * 32} {platform}", files)
    return is_valid(lock) and any(file.parts[0] == "postgresql" for file in files)


def _read(payload: bytes) -> PostgresSnapshot:
    try:
        return POSTGRES.decode(payload, PostgresSnapshot) if payload else PostgresSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the PostgreSQL server", why=str(error)) from error
