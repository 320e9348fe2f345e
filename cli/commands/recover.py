"""`freecloud recover`: a survivor goes on after the majority was lost for good. Never automatic."""

from __future__ import annotations

import argparse
import sys
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, common
from mesh.errors import RefusedError

if TYPE_CHECKING:
    from daemon.documents.recovery import Recovered, RecoveryPlan

RECOVER_TIMEOUT_S = 60.0
"""Twice what the daemon takes at most."""


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--yes", metavar="MESH-ID", help="the mesh's id, typed, instead of the question")
    common(parser, run, "freecloud recover")


def run(options: argparse.Namespace) -> int:
    client = client_of(options)
    plan: RecoveryPlan = client.get("/v1/recover")
    rows = [
        [peer["name"], str(peer["epoch"]), str(peer["term"]), str(peer["index"]), peer["text"]]
        for peer in plan["survivors"]
    ]
    if not options.json:
        output.table(["survivor", "epoch", "term", "index", "note"], rows)
        if plan["leaderless"]:
            output.note(plan["text"])
    if not plan["leaderless"]:
        raise RefusedError("nothing was changed", why=plan["text"], hint="look at `freecloud status` there")
    mesh_id = plan["mesh_id"]
    if mesh_id is None:
        raise RefusedError("this node has learnt nothing of its mesh yet", hint="run it on another survivor")
    if (options.yes or _ask(mesh_id)) != mesh_id:
        raise RefusedError("nothing was changed", why="the mesh's id was not typed")
    wanted: dict[str, object] = {"mesh_id": mesh_id, "epoch": plan["next_epoch"]}
    if "groups" in plan:  # a daemon that was not restarted since an upgrade knows none
        wanted["groups"] = plan["groups"]
    result: Recovered = client.post("/v1/recover", wanted, timeout=RECOVER_TIMEOUT_S)
    if options.json:
        output.result(result)
    else:
        output.line(result["text"])
    return 0


def _ask(mesh_id: str) -> str:
    if not sys.stdin.isatty():
        hint = "run it in a terminal, or give --yes and the mesh's id (`freecloud status --json`)"
        raise RefusedError("recover asks before it acts", hint=hint)
    sys.stderr.write(f"type the mesh's id ({mesh_id}) to go on without the lost members: ")
    sys.stderr.flush()
    return sys.stdin.readline().strip()
