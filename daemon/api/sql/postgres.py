"""`/v1/db/postgres`: the state of the managed server, and operations on it. The handlers import their code on use."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from daemon.api.body import json_of
from daemon.api.feature import NodeHooks
from daemon.api.operations import Call, Handler, Operation
from daemon.api.services import Services
from daemon.cluster.member_status import find_member
from daemon.documents.postgres import (
    PostgresDestroyed,
    PostgresDiscarded,
    PostgresLog,
    PostgresProgress,
    PostgresSettings,
    PostgresStatus,
)
from daemon.documents.status import Status
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema, strings_of
from mesh.errors import UsageError
from mesh.names import NodeId

if TYPE_CHECKING:
    from daemon.postgres.progress import Work

PATH = "/v1/db/postgres"

SWITCHOVER = schema((), to="string", may_pause="boolean")
SET = schema((), settings="object", reset="string[]")
RECOVER = schema((), accept_loss="boolean", on="string")
DISCARD = schema(("ids",), ids="string[]")
LOGS = schema((), on="string", lines="string")

LINES_DEFAULT, LINES_MAX = 100, 10_000


async def show(call: Call) -> PostgresStatus:
    node = call.services.postgres.existing()
    from daemon.postgres.status import read_status

    return await read_status(node)


async def switchover(call: Call) -> Lines[PostgresProgress]:
    wanted, node = await json_of(call, SWITCHOVER), await call.services.postgres.current()
    from daemon.postgres.switchover import prepare_switchover

    to = _node_id(call, wanted.get("to"))
    return _streamed(await prepare_switchover(node, to, may_pause=bool(wanted.get("may_pause"))))


async def show_settings(call: Call) -> PostgresSettings:
    node = call.services.postgres.existing()
    from daemon.postgres.configuring import describe_settings

    return describe_settings(await node.watch.read())


async def change_settings(call: Call) -> Lines[PostgresProgress]:
    wanted, node = await json_of(call, SET), await call.services.postgres.current()
    from daemon.postgres.configuring import prepare_settings

    return _streamed(prepare_settings(node, strings_of(wanted, "settings"), wanted.get("reset") or ()))


async def upgrade(call: Call) -> Lines[PostgresProgress]:
    node = await call.services.postgres.current()
    from daemon.postgres.configuring import prepare_upgrade

    return _streamed(prepare_upgrade(node))


async def recover(call: Call) -> Lines[PostgresProgress]:
    wanted, node = await json_of(call, RECOVER), await call.services.postgres.current()
    from daemon.postgres.recovery import prepare_recovery

    on = _node_id(call, wanted.get("on"))
    return _streamed(await prepare_recovery(node, on, accept_loss=bool(wanted.get("accept_loss"))))


async def discard(call: Call) -> PostgresDiscarded:
    wanted, node = await json_of(call, DISCARD), await call.services.postgres.current()
    from daemon.postgres.recovery import discard_copies

    return await discard_copies(node, wanted["ids"])


async def destroy(call: Call) -> PostgresDestroyed:
    node = await call.services.postgres.current()
    from daemon.postgres.recovery import destroy_server

    return await destroy_server(node)


async def show_log(call: Call) -> PostgresLog:
    lines = call.query("lines", str(LINES_DEFAULT))
    if not (lines.isascii() and lines.isdigit() and len(lines) < 9 and 1 <= int(lines) <= LINES_MAX):
        raise UsageError(f"the number of lines must be from 1 to {LINES_MAX}", why=f"got {lines[:20]!r}")
    node = call.services.postgres.existing()
    from daemon.postgres.status import read_log

    return await read_log(node, _node_id(call, call.query("on") or None), int(lines))


def _node_id(call: Call, name: str | None) -> NodeId | None:
    return None if name is None else find_member(call.services, name).node_id


def _streamed(work: Work) -> Lines[PostgresProgress]:
    async def produce(emit: Emit[PostgresProgress]) -> None:
        result, *notices = await work(lambda text: emit({"text": text, "done": False, "notices": []}))
        await emit({"text": result, "done": True, "notices": notices})

    return Lines(produce)


def _streaming(
    name: str, summary: str, handler: Handler[PostgresProgress], body: dict[str, Any] | None = None
) -> Operation[PostgresProgress]:
    return Operation("POST", f"{PATH}/{name}", "admin", summary, handler, PostgresProgress, body, LINES)


def status_warnings(services: Services) -> list[str]:
    health = services.postgres.health()
    return [] if health is None else [str(problem) for problem in health.problems()]


def add_notice(services: Services, status: Status) -> None:
    if (health := services.postgres.health()) is not None:
        status["postgres"] = health.notice()


def node_hooks(services: Services) -> NodeHooks | None:
    if services.ledger.state.postgres.server is None:
        return None
    from daemon.api.sql.postgres_hooks import NODE_HOOKS

    return NODE_HOOKS


OPERATIONS = (
    Operation("GET", PATH, "read", "Show the managed PostgreSQL server", show, PostgresStatus),
    Operation("DELETE", PATH, "admin", "Delete the PostgreSQL server", destroy, PostgresDestroyed),
    Operation("GET", f"{PATH}/settings", "read", "Show PostgreSQL's settings", show_settings, PostgresSettings),
    Operation("GET", f"{PATH}/logs", "admin", "Show PostgreSQL's log on one node", show_log, PostgresLog, query=LOGS),
    Operation("POST", f"{PATH}/discard", "admin", "Delete kept PostgreSQL copies", discard, PostgresDiscarded, DISCARD),
    _streaming("switchover", "Move the PostgreSQL primary to another node", switchover, SWITCHOVER),
    _streaming("settings", "Change PostgreSQL's settings", change_settings, SET),
    _streaming("upgrade", "Upgrade PostgreSQL to its newest minor version", upgrade),
    _streaming("recover", "Continue PostgreSQL from a copy that may lack commits", recover, RECOVER),
)
