"""`freecloud recover`: restore a quorum on a surviving node after most voters are permanently lost. Never automatic."""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, common, verbose
from mesh.errors import FreecloudError, RefusedError, UnreachableError

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.nodes import Node
    from daemon.documents.recovery import Recovered, RecoveryPlan
    from daemon.documents.status import Status

RECOVER_TIMEOUT_S = 60.0
"""Twice what the daemon takes at most."""

REJOIN_S = 60.0
SUSPICION_S = 20.0
"""A node that has just died still counts as alive for some seconds."""

POLL_S = 0.2
HERE = ("alive", "draining")


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--yes", metavar="MESH-ID", help="confirm with the mesh ID instead of at the prompt")
    parser.add_argument(
        "--replace", action="store_true", help="then replace the lost always-on nodes without asking again"
    )
    parser.add_argument(
        "--accept-loss",
        action="store_true",
        help="take over from the other of two nodes even without its SQL database or object index",
    )
    verbose(parser)
    common(parser, run, "freecloud recover")


def run(options: argparse.Namespace) -> int:
    client = client_of(options)
    plan: RecoveryPlan = client.get("/v1/recover")
    if "takeover_from" in plan:
        return _take_over(options, client, plan)
    raft = ["epoch", "term", "index"] if options.verbose else []
    rows = []
    for peer in plan["survivors"]:
        position = [str(peer["epoch"]), str(peer["term"]), str(peer["index"])] if options.verbose else []
        rows.append([peer["name"], *position, peer["text"]])
    if not options.json:
        output.table(["survivor", *raft, "note"], rows)
        if plan["leaderless"]:
            output.note(plan["text"])
            output.note("if the other nodes only have new addresses, `freecloud nodes reach` reconnects them instead")
    if not plan["leaderless"]:
        raise RefusedError("nothing was changed", why=plan["text"], hint="see `freecloud status`")
    mesh_id = plan["mesh_id"]
    if mesh_id is None:
        raise RefusedError("this node has no cluster state yet", hint="run the command on another surviving node")
    _confirm(options, mesh_id, "continue without the lost nodes")
    wanted = {"mesh_id": mesh_id, "epoch": plan["next_epoch"], "groups": plan["groups"]}
    result: Recovered
    try:
        result = client.post("/v1/recover", wanted, timeout=RECOVER_TIMEOUT_S)
    except UnreachableError as error:  # unless the mesh continues from this node's log, it may restart to resync
        result = _outcome(client, plan["next_epoch"], error)
    if missing := _wait_for_survivors(client, {survivor["name"] for survivor in plan["survivors"]}):
        output.warn(f"not back in the mesh yet: {', '.join(sorted(missing))}; see `freecloud status`")
    if not options.json:
        output.line(result["text"])
    try:
        if options.replace or not options.json:
            _offer_replacement(options, client, plan, result)
    finally:  # the mesh has been recovered, even if a replacement fails
        if options.json:
            output.result(result)
    return 0


def _take_over(options: argparse.Namespace, client: Client, recovery: RecoveryPlan) -> int:
    """Take over from the other of two always-on nodes. It stays a member, unless `--replace` is given."""
    from cli.commands import takeover
    from cli.commands.node_replacement import name_the_command

    plan = takeover.show_plan(client, accepts_loss=options.accept_loss, is_json=options.json)
    _confirm(options, plan["mesh_id"], f"take over from {plan['node']}")
    last = takeover.carry_out(client, plan, accepts_loss=options.accept_loss)
    status: Status = client.get("/v1/status")
    leader = status["quorum"]["leader"] or status["node"]["name"]
    epoch = status["mesh"]["epoch"] or recovery["next_epoch"]
    result: Recovered = {"epoch": epoch, "leader": leader, "text": last["text"], "takeover": last}
    for problem in last["problems"]:
        output.warn(problem)
    if not options.json:
        output.line(last["text"])
    try:
        if options.replace:
            _offer_replacement(options, client, recovery, result)
        else:
            name_the_command(plan["node"])
    finally:
        if options.json:
            output.result(result)
    return 0


def _offer_replacement(options: argparse.Namespace, client: Client, plan: RecoveryPlan, result: Recovered) -> None:
    """Show the plan for the always-on nodes that did not take part, and carry it out if the user wants that."""
    from cli.commands.node_replacement import name_the_command, replace_lost
    from cli.providers import prompts

    def agrees(question: str) -> bool:
        return options.replace or prompts.confirm(question, default=False)

    try:
        lost = _lost_nodes(client, {survivor["id"] for survivor in plan["survivors"]})
        if options.yes and not options.replace:  # a script must not wait for a plan, which checks all files
            for node in lost:
                name_the_command(node["name"])
            return
        for replaced in replace_lost(client, lost, agrees, is_json=options.json):
            result.setdefault("replaced", []).append(replaced)
    except FreecloudError as error:
        if options.replace:
            raise
        output.warn(f"the mesh is recovered, but its lost nodes are not replaced: {error}")


def _lost_nodes(client: Client, survivors: set[str]) -> list[Node]:
    """List the always-on nodes that did not take part in the recovery, and have not returned since."""
    limit = time.monotonic() + SUSPICION_S
    while True:
        nodes: list[Node] = client.get("/v1/nodes")["nodes"]
        always_on = [node for node in nodes if node["role"] != "guest" and not node["part_time"]]
        others = [node for node in always_on if node["id"] not in survivors]
        lost = [node for node in others if node["state"] not in HERE]
        if lost == others or time.monotonic() >= limit:
            return lost
        time.sleep(POLL_S)


def _statuses(client: Client) -> Iterator[Status]:
    """Poll the daemon for `REJOIN_S`, across its restarts. Yield each status in which the mesh has a leader."""
    limit = time.monotonic() + REJOIN_S
    while time.monotonic() < limit:
        with suppress(UnreachableError):
            status: Status = client.get("/v1/status")
            if status["quorum"]["has_quorum"]:
                yield status
        time.sleep(POLL_S)


def _outcome(client: Client, epoch: int, error: UnreachableError) -> Recovered:
    """Find the result of a recovery whose response was lost. Raise `error` if the new epoch does not show."""
    for status in _statuses(client):
        opened, leader = status["mesh"]["epoch"], status["quorum"]["leader"]
        if opened is not None and opened >= epoch and leader is not None:
            return {"epoch": opened, "leader": leader, "text": f"recovered the mesh; it is now in epoch {opened}"}
    raise error


def _wait_for_survivors(client: Client, names: set[str]) -> set[str]:
    """Wait until the survivors take part again, which copied nodes do only after a resync. Return those that do not."""
    missing = names
    for _ in _statuses(client):
        with suppress(UnreachableError):
            nodes: list[Node] = client.get("/v1/nodes")["nodes"]
            # A node publishes its ingress address only when the mesh has readmitted it.
            back = {node["name"] for node in nodes if node["state"] in HERE and node["addresses"]["ingress"]}
            if not (missing := names - back):
                break
    return missing


def _confirm(options: argparse.Namespace, mesh_id: str, action: str) -> None:
    if (options.yes or _ask(mesh_id, action)) != mesh_id:
        raise RefusedError("nothing was changed", why="the confirmation does not match the mesh ID")


def _ask(mesh_id: str, action: str) -> str:
    if not sys.stdin.isatty():
        hint = "run it in a terminal, or pass --yes MESH-ID (see `freecloud status --json`)"
        raise RefusedError("recovery needs confirmation", hint=hint)
    sys.stderr.write(f"To {action}, type the mesh ID ({mesh_id}): ")
    sys.stderr.flush()
    return sys.stdin.readline().strip()
