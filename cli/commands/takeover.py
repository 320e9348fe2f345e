"""`freecloud recover` in a mesh with two always-on nodes: this node takes over everything from the other."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from cli import output
from cli.commands.node_replacement import PLAN_S
from mesh.errors import FailedError, FreecloudError, RefusedError

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.recovery import Takeover, TakeoverPlan

PATH = "/v1/takeover"
AGAIN = "to finish, run `freecloud recover` again"

KINDS = {"state": "cluster state and SQL", "files": "files", "postgres": "PostgreSQL", "volume": "volume"}


def show_plan(client: Client, *, accepts_loss: bool, is_json: bool) -> TakeoverPlan:
    """Fetch and print the plan. Raise RefusedError if it needs `--accept-loss`."""
    plan: TakeoverPlan = client.call("GET", PATH, timeout=PLAN_S)
    name = plan["node"]
    if plan["resumed"]:
        output.note(f"The takeover from {name} has not finished. This is left:")
    else:
        output.note(f"{name} does not answer. This node would take over:")
    output.finish()  # so that the order holds when both streams go to one pipe
    rows = [
        [f"{KINDS[each['kind']]} {each['name']}".strip(), each["in_sync_at"] or "unknown", each["text"]]
        for each in plan["data"]
    ]
    if is_json:
        for kind, in_sync_at, text in rows:
            output.note(f"{kind} (last in sync: {in_sync_at}): {text}")
    else:
        output.table(["data", "last in sync", "plan"], rows, empty="starting the apps")
    for warning in plan["warnings"]:
        output.warn(warning)
    output.note(
        f"Writes that {name} has acknowledged after these times may be lost. If {name} returns, it sets its own "
        f"changes aside and rejoins. Until the two meet, it may serve its own clients, so stop it if you can."
    )
    if plan["unfetched"] and not accepts_loss:
        raise RefusedError(
            "nothing was changed",
            why=f"this node has not finished fetching {' and '.join(plan['unfetched'])}",
            hint=f"start {name}, or restore a backup; to continue with an older or empty one, add --accept-loss",
            code="recover.incomplete",
        )
    return plan


def carry_out(client: Client, plan: TakeoverPlan, *, accepts_loss: bool) -> Takeover:
    """Follow the takeover, and return its last line."""
    progress, said = output.Progress(), 0
    body = {"mesh_id": plan["mesh_id"], "plan": plan["id"], "accept_loss": accepts_loss}
    try:
        lines: Iterator[Takeover] = client.lines("POST", PATH, body=body, timeout=PLAN_S)
        for line in lines:
            for text in line["completed"][said:]:
                progress.end()
                output.note(text)
            said = len(line["completed"])
            if line["done"]:
                return line
            progress.show(f"next: {line['text']}")
        raise FailedError("the daemon did not report the result")
    except KeyboardInterrupt:
        progress.end()
        output.note(f"interrupted; {AGAIN}")
        raise
    except FreecloudError as error:
        error.hint = error.hint or AGAIN
        raise
    finally:
        progress.end()
