"""`/v1/db/postgres/databases`: the databases of the managed server. The handlers import their code on use."""

from __future__ import annotations

from typing import TYPE_CHECKING

from consensus.ledger.ledger_state import LedgerState
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.postgres_databases import (
    DatabaseState,
    PostgresDatabase,
    PostgresDatabaseCreated,
    PostgresDatabaseDropped,
    PostgresDatabases,
)
from daemon.sql.app_databases import old_schema_of
from daemon.web.validation import schema
from mesh.errors import FreecloudError, RefusedError
from scheduler.postgres.locales import DEFAULT
from scheduler.shared_databases import apps_on_database

if TYPE_CHECKING:
    from daemon.postgres.scratch_databases import ScratchDatabase

CREATE = schema(("name",), name="string", extensions="string[]", locale="string")
COUNT_S = 30.0
PATH = "/v1/db/postgres/databases"


async def list_databases(call: Call) -> PostgresDatabases:
    services, state = call.services, call.services.ledger.state
    if services.ledger.leader is not None:  # the list needs no quorum
        await services.ledger.read_barrier(deadline=change_deadline(services))
    sizes, scratch, unfinished, warnings = await _sizes(services)
    names = sorted((*state.postgres.databases, *state.postgres.unfinished))
    return {"databases": [_describe(state, name, sizes, scratch, unfinished) for name in names], "warnings": warnings}


async def create(call: Call) -> PostgresDatabaseCreated:
    from daemon.postgres.databases import create_database

    wanted, services = await json_of(call, CREATE), call.services
    name, state = wanted["name"], services.ledger.state
    await services.ledger.read_barrier(deadline=change_deadline(services))
    is_new = name not in state.postgres.databases
    extensions, locale = wanted.get("extensions") or (), wanted.get("locale") or ""
    await create_database(services.postgres.node, services.instances, name, extensions=extensions, locale=locale)
    sizes, scratch, unfinished, _ = await _sizes(services)
    return {**_describe(state, name, sizes, scratch, unfinished), "created": is_new}


async def drop(call: Call) -> PostgresDatabaseDropped:
    from daemon.postgres.databases import check_droppable, drop_database, drop_if_scratch

    name, node = call.path("name"), call.services.postgres.node
    await node.context.read_barrier()
    if await drop_if_scratch(node, name, dry_run=call.is_set("dry_run")):
        return {"name": name, "done": not call.is_set("dry_run")}
    check_droppable(node.context, name)
    await _check_no_old_tables(call.services, name)
    if not call.is_set("dry_run"):
        await drop_database(node, call.services.instances, name)
    return {"name": name, "done": not call.is_set("dry_run")}


async def _check_no_old_tables(services: Services, name: str) -> None:
    """Keep a moved app's binding while its old tables exist, because a backup has no other record of the move."""
    state = services.ledger.state
    app = state.postgres.databases[name].app if name in state.postgres.databases else ""
    if app in state.apps and await services.app_databases.count_tables(
        app, deadline=change_deadline(services, COUNT_S)
    ):
        raise RefusedError(
            f"cannot drop {name}",
            why=f"the built-in engine still has the tables that {app} used before",
            hint=f"delete them first with `freecloud db query 'DROP SCHEMA {old_schema_of(app)} CASCADE'`",
            code="postgres.in-use",
        )


async def _sizes(services: Services) -> tuple[dict[str, int], list[ScratchDatabase], list[str], list[str]]:
    """Return the sizes, the scratch databases, the unfinished databases and warnings."""
    if not services.ledger.state.postgres.databases:
        return {}, [], [], []
    from daemon.postgres.databases import read_sizes
    from daemon.postgres.restore_repair import RestoreRecords

    try:
        return *await read_sizes(services.postgres.node), []
    except FreecloudError as error:
        unfinished = await RestoreRecords(services.postgres.node.context).names()
        return {}, [], unfinished, [f"cannot read the sizes: {error}"]


def _describe(
    state: LedgerState, name: str, sizes: dict[str, int], scratch: list[ScratchDatabase], unfinished: list[str]
) -> PostgresDatabase:
    database = state.postgres.databases.get(name)
    progress: DatabaseState
    if database is None:
        progress = "dropping" if state.postgres.unfinished.get(name, True) else "creating"
    else:
        progress = "unfinished" if name in unfinished else "ready"
    return {
        "name": name,
        "state": progress,
        "app": database.app or None if database else None,
        "used_by": apps_on_database(state, name),
        "extensions": list(database.extensions) if database else [],
        "locale": database.locale or DEFAULT if database else None,
        "size_bytes": sizes.get(name),
        "scratch_databases": [
            {"name": each.name, "size_bytes": sizes.get(each.name)} for each in scratch if each.parent == name
        ],
    }


OPERATIONS = (
    Operation("GET", PATH, "read", "List the PostgreSQL databases", list_databases, PostgresDatabases),
    Operation(
        "POST",
        PATH,
        "admin",
        "Create a PostgreSQL database, or add extensions to an existing one",
        create,
        PostgresDatabaseCreated,
        CREATE,
        adds_data=True,
    ),
    Operation(
        "DELETE",
        PATH + "/{name}",
        "admin",
        "Delete a PostgreSQL database that no app uses, or a scratch database",
        drop,
        PostgresDatabaseDropped,
        query=schema((), dry_run="boolean"),
    ),
)
