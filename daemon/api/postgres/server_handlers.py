"""The handlers of the routes in `daemon.api.postgres.server`."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.operations import Call
from daemon.api.postgres.server import DISCARD, RECOVER, SET, SWITCHOVER
from daemon.cluster.member_status import find_member
from daemon.documents.postgres import (
    PostgresDestroyed,
    PostgresDiscarded,
    PostgresLog,
    PostgresProgress,
    PostgresSettings,
)
from daemon.postgres.configuring import describe_settings, prepare_settings, prepare_upgrade
from daemon.postgres.progress import Work
from daemon.postgres.recovery import destroy_server, discard_copies, prepare_recovery
from daemon.postgres.status import read_log
from daemon.postgres.switchover import prepare_switchover
from daemon.web.answers import Emit, Lines
from daemon.web.validation import strings_of
from mesh.errors import UsageError
from mesh.names import NodeId

LINES_DEFAULT, LINES_MAX = 100, 10_000


async def switchover(call: Call) -> Lines[PostgresProgress]:
    wanted, node = await json_of(call, SWITCHOVER), await call.services.postgres.current()
    to = _node_id(call, wanted.get("to"))
    return _streamed(await prepare_switchover(node, to))


async def show_settings(call: Call) -> PostgresSettings:
    node = call.services.postgres.existing()
    return describe_settings(await node.watch.read())


async def change_settings(call: Call) -> Lines[PostgresProgress]:
    wanted, node = await json_of(call, SET), await call.services.postgres.current()
    return _streamed(prepare_settings(node, strings_of(wanted, "settings"), wanted.get("reset") or ()))


async def upgrade(call: Call) -> Lines[PostgresProgress]:
    node = await call.services.postgres.current()
    return _streamed(prepare_upgrade(node))


async def recover(call: Call) -> Lines[PostgresProgress]:
    wanted, node = await json_of(call, RECOVER), await call.services.postgres.current()
    on = _node_id(call, wanted.get("on"))
    return _streamed(await prepare_recovery(node, on, accept_loss=bool(wanted.get("accept_loss"))))


async def discard(call: Call) -> PostgresDiscarded:
    wanted, node = await json_of(call, DISCARD), await call.services.postgres.current()
    return await discard_copies(node, wanted["ids"])


async def destroy(call: Call) -> PostgresDestroyed:
    node = await call.services.postgres.current()
    return await destroy_server(node)


async def show_log(call: Call) -> PostgresLog:
    lines = call.query("lines", str(LINES_DEFAULT))
    if not (lines.isascii() and lines.isdigit() and len(lines) < 9 and 1 <= int(lines) <= LINES_MAX):
        raise UsageError(f"the number of lines must be from 1 to {LINES_MAX}", why=f"got {lines[:20]!r}")
    node = call.services.postgres.existing()
    return await read_log(node, _node_id(call, call.query("on") or None), int(lines))


def _node_id(call: Call, name: str | None) -> NodeId | None:
    return None if name is None else find_member(call.services, name).node_id


def _streamed(work: Work) -> Lines[PostgresProgress]:
    async def produce(emit: Emit[PostgresProgress]) -> None:
        result, *notices = await work(lambda text: emit({"text": text, "done": False, "notices": []}))
        await emit({"text": result, "done": True, "notices": notices})

    return Lines(produce)
