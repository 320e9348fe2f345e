"""The `databases` section of a backup: every role, and every SQL database from one snapshot each.

Its entries, in order:

    roles        {roles}: those that are new or changed; see `daemon.sql.dump.roles`
    database     and the other records of each database; see `daemon.sql.dump.records`
    pins         {pins}: the nodes or servers that store each pinned shard
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from itertools import count

from daemon.backup.archiving.archive import Entry, SectionWriter
from daemon.backup.archiving.postgres_api import managed_databases
from daemon.backup.archiving.sections import Context, Counts, unknown_entry
from daemon.sql.dump.dumped_objects import OWN_SCHEMAS
from daemon.sql.dump.record_dump import DatabaseDump
from daemon.sql.dump.record_load import DatabaseLoad
from daemon.sql.dump.records import CONTENT_KINDS
from daemon.sql.dump.roles import Role, create_roles, finish_roles, read_roles
from daemon.sql.dump.session import BUSY, LOST_SNAPSHOT, NO_DATABASE, OWNER, Session, explained, sqlstate
from mesh.errors import ConflictError, FreecloudError

FIRST_DATABASES = (OWNER, "postgres")
"""Every mesh begins with these."""

DATABASES = """\
SELECT d.datname, i.role FROM pg_catalog.pg_database d LEFT JOIN pg_catalog.db_instances i ON i.name = d.datname
ORDER BY 1"""

CONTENTS = f"""\
SELECT 'the relation ' || oid::regclass FROM pg_catalog.pg_class
    WHERE relnamespace IN ({OWN_SCHEMAS}) AND relkind IN ('r', 'v', 'm', 'S')
UNION ALL SELECT 'the schema ' || nspname FROM pg_catalog.pg_namespace
    WHERE oid IN ({OWN_SCHEMAS}) AND nspname <> 'public'
UNION ALL SELECT 'the extension ' || extname FROM pg_catalog.pg_extension WHERE extname <> 'plpgsql'
UNION ALL SELECT 'the function ' || proname FROM pg_catalog.pg_proc WHERE pronamespace IN ({OWN_SCHEMAS})
UNION ALL SELECT 'the type ' || typname FROM pg_catalog.pg_type WHERE typtype = 'e'
LIMIT 1"""  # noqa: S608

ATTEMPTS = 3
RETRY_PAUSE_S = 2.0

SHARDS_S = 60.0
"""Covers the wait for a silent holder of shards and for a leader."""


def save(archive: SectionWriter, context: Context) -> Counts:
    with explained("cannot list the databases"), closing(Session(context.home)) as session:
        databases = list(session.rows(DATABASES))
    managed = managed_databases(context.client)
    counts: Counter[str] = Counter(databases=0, tables=0, rows=0)
    roles: dict[str, Role] = {}
    for name, use in databases:
        if name in managed and name not in context.postgres_apps:  # it is being created or dropped
            continue
        is_attached = use is not None or name in managed  # the `postgres` section has the contents of those
        if use == "database":
            context.warn(f"the contents of the attached database {name} are not included; back it up on its server")
        with explained(f"cannot back up the database {name}", {"40001": BUSY}):
            counts.update(_save_database(archive, context, str(name), roles, is_attached=is_attached))
    placement = context.client.call("GET", "/v1/db/shards", timeout=SHARDS_S)
    if pins := {shard["name"]: shard["pinned"] for shard in placement["shards"] if shard["pinned"]}:
        archive.add("pins", {"pins": pins})
    return {**counts, "roles": len(roles)}


def _save_database(
    archive: SectionWriter, context: Context, name: str, roles: dict[str, Role], *, is_attached: bool
) -> Counts:
    """Save a database, and begin again if its snapshot is lost."""
    for attempt in count(1):
        try:
            session = Session(context.home, OWNER if is_attached else name)
        except FreecloudError as error:
            if sqlstate(error) != NO_DATABASE or attempt > 1:
                raise
            context.warn(f"the database {name} was dropped or renamed during the backup, and is not included")
            return {}
        try:
            with closing(session):
                session.run("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
                _save_roles(archive, session, roles)
                dump = DatabaseDump(session.rows, name, archive, context)
                return dump.save_access() if is_attached else dump.save()
        except FreecloudError as error:
            if sqlstate(error) not in LOST_SNAPSHOT or attempt == ATTEMPTS:
                raise
        context.progress(f"database {name}: starting again")
        time.sleep(RETRY_PAUSE_S)
    raise AssertionError("the last attempt raises")


def _save_roles(archive: SectionWriter, session: Session, saved: dict[str, Role]) -> None:
    """Save the roles that differ in this snapshot, because a role that is newer than the others may own something."""
    if changed := [role for role in read_roles(session.rows) if saved.get(role["name"]) != role]:
        archive.add("roles", {"roles": changed})
        saved.update((role["name"], role) for role in changed)


def check_target(context: Context, *, resuming: bool) -> None:
    if resuming:
        return
    with explained("cannot inspect the mesh's databases"):
        found = next(_existing(context), None)
    if found is not None:
        hint = "restore into a new mesh; nothing was changed"
        raise ConflictError("cannot restore into this mesh", why=f"it already has {found}", hint=hint)


def _existing(context: Context) -> Iterator[str]:
    with closing(Session(context.home)) as session:
        names = [str(name) for name, use in session.rows(DATABASES) if use is None]
        roles = [role["name"] for role in read_roles(session.rows)]
    yield from (f"the database {name}" for name in names if name not in FIRST_DATABASES)
    for name in names:
        with closing(Session(context.home, name)) as session:
            found = list(session.rows(CONTENTS))
        yield from (f"{what} in the database {name}" for (what,) in found)
    yield from (f"the role {name}" for name in roles if name != OWNER)


def restore(entries: Iterator[Entry], context: Context) -> None:
    """Restore the databases. Their roles can log in only when all are complete."""
    roles: dict[str, Role] = {}
    begun: set[str] = set()
    load: DatabaseLoad | None = None
    try:
        for entry in entries:
            if entry.kind == "roles":
                with explained("cannot restore the roles"), closing(Session(context.home)) as session:
                    create_roles(session, entry.header["roles"])
                roles.update((role["name"], role) for role in entry.header["roles"])
            elif entry.kind == "database":
                if load is not None:
                    load.close()
                name = entry.header["name"]
                load = DatabaseLoad(name, roles, context)
                load.begin(
                    context.home, is_attached=entry.header["attached"], is_repeated=context.resuming or name in begun
                )
                begun.add(name)
            elif entry.kind == "pins":
                for name, holders in entry.header["pins"].items():
                    again = f"pin it again with `freecloud db shards pin {name} --on HOLDER,...`"
                    context.warn(f"the shard {name} is no longer pinned to {', '.join(holders)}; {again}")
            elif load is not None and entry.kind in CONTENT_KINDS:
                load.apply(entry)
            else:
                raise unknown_entry(entry)
    finally:
        if load is not None:
            load.close()
    with explained("cannot restore the roles"), closing(Session(context.home)) as session:
        finish_roles(session, roles.values(), context.warn)
