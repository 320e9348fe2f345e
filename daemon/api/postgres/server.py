"""`/v1/db/postgres`: the state of the managed server, and operations on it. Its handlers are loaded on first use."""

from __future__ import annotations

from functools import partial
from typing import Any

from daemon.api.operations import Call, Handler, LazyHandler, Operation
from daemon.api.services import NodeHooks, Services
from daemon.base.advice import symptom
from daemon.documents.postgres import (
    PostgresDestroyed,
    PostgresDiscarded,
    PostgresLog,
    PostgresProgress,
    PostgresSettings,
    PostgresStatus,
)
from daemon.documents.status import Status
from daemon.web.answers import LINES
from daemon.web.validation import schema

PATH = "/v1/db/postgres"

SWITCHOVER = schema((), to="string", may_pause="boolean")  # `may_pause` has no effect
SET = schema((), settings="object", reset="string[]")
RECOVER = schema((), accept_loss="boolean", on="string")
DISCARD = schema(("ids",), ids="string[]")
LOGS = schema((), on="string", lines="string")


async def show(call: Call) -> PostgresStatus:
    """Show the server. A mesh without one gets its error before any of the feature's code is loaded."""
    node = call.services.postgres.existing()
    from daemon.postgres.status import read_status

    return await read_status(node)


def _streaming(
    name: str, summary: str, handler: Handler[PostgresProgress], body: dict[str, Any] | None = None
) -> Operation[PostgresProgress]:
    return Operation("POST", f"{PATH}/{name}", "admin", summary, handler, PostgresProgress, body, LINES)


def status_warnings(services: Services) -> list[str]:
    if (health := services.postgres.health()) is None:
        return []
    return [
        symptom(
            str(each),
            str(each) if health.is_failing_over else each.summary,
            health.absent_causes(each),
            *health.related_alerts(each),
        )
        for each in health.problems()
    ]


def add_notice(services: Services, status: Status) -> None:
    if (health := services.postgres.health()) is not None:
        status["postgres"] = health.notice()


def node_hooks(services: Services) -> NodeHooks | None:
    if services.ledger.state.postgres.server is None:
        return None
    from daemon.api.postgres.hooks import NODE_HOOKS

    return NODE_HOOKS


_handler = partial(LazyHandler, "daemon.api.postgres.server_handlers")

OPERATIONS = (
    Operation("GET", PATH, "read", "Show the managed PostgreSQL server", show, PostgresStatus),
    Operation("DELETE", PATH, "admin", "Delete the PostgreSQL server", _handler("destroy"), PostgresDestroyed),
    Operation(
        "GET", f"{PATH}/settings", "read", "Show PostgreSQL's settings", _handler("show_settings"), PostgresSettings
    ),
    Operation(
        "GET",
        f"{PATH}/logs",
        "admin",
        "Show PostgreSQL's log on one node",
        _handler("show_log"),
        PostgresLog,
        query=LOGS,
    ),
    Operation(
        "POST",
        f"{PATH}/discard",
        "admin",
        "Delete kept PostgreSQL copies",
        _handler("discard"),
        PostgresDiscarded,
        DISCARD,
    ),
    _streaming("switchover", "Move the PostgreSQL primary to another node", _handler("switchover"), SWITCHOVER),
    _streaming("settings", "Change PostgreSQL's settings", _handler("change_settings"), SET),
    _streaming("upgrade", "Upgrade PostgreSQL to its newest minor version", _handler("upgrade")),
    _streaming("recover", "Continue PostgreSQL from a copy that may lack commits", _handler("recover"), RECOVER),
)
