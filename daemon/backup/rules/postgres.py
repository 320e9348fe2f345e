"""The rules for the managed PostgreSQL server. They import `daemon.backup.postgres` only if there is a server."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from importlib import import_module

from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Fields, Record, Stage, Step, required

_DATABASE = required(name="string", app="string", extensions="string[]", settings="object")
_DATABASE["properties"]["locale"] = {"type": "string"}


def _read_bindings(context: BackupContext) -> list[Record]:
    managed = context.core.ledger.state.postgres
    apps = dict.fromkeys(managed.unfinished) | {name: each.app for name, each in managed.databases.items()}
    return [("binding", {"name": name, "app": app}) for name, app in apps.items()]


async def _fetch_server(context: BackupContext) -> list[Record]:
    if context.core.ledger.state.postgres.server is None:
        return []
    from daemon.backup.postgres import read_server

    return await read_server(context.postgres.node)


def _lazy(name: str) -> Callable[[BackupContext, Fields], Awaitable[list[str]]]:
    return lambda context, fields: getattr(import_module("daemon.backup.postgres"), name)(context, fields)


async def _contents(context: BackupContext) -> dict[str, Iterable[str]]:
    return {"PostgreSQL databases": context.core.ledger.state.postgres.databases}


RULES = BackupRules(
    read={Stage.POSTGRES_APPS: _read_bindings},
    fetch={Stage.POSTGRES: _fetch_server},
    steps={
        "postgres_server": Step(_lazy("restore_server"), required(version="string", settings="object")),
        "postgres_database": Step(_lazy("restore_database"), _DATABASE),
        "postgres_loaded": Step(_lazy("finish_database"), _DATABASE),
    },
    contents=_contents,
)
