"""`freecloud nodes main`: show or choose the node that continues alone in a mesh of two."""

from __future__ import annotations

import argparse
import time
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import about, client_of, verb
from mesh.errors import DeadlineError

if TYPE_CHECKING:
    from daemon.documents.status import MainNode

PATH = "/v1/main-node"
POLL_S = 0.3
CHANGE_S = 60.0


def add_main_verb(place: Any) -> None:
    summary = "show or choose the node that continues alone in a mesh of two"
    parser = verb(place, "main", summary, run, "freecloud nodes main attic")
    about(parser, "name", "node", nargs="?", help="node name or ID")
    policy = parser.add_mutually_exclusive_group()
    policy.add_argument("--wait-for-both", action="store_true", help="refuse writes while either node is away")
    policy.add_argument("--continue-alone", action="store_true", help="undo --wait-for-both")


def run(options: argparse.Namespace) -> int:
    client = client_of(options)
    change: dict[str, str | bool] = {}
    if options.name is not None:
        change["node"] = options.name
    if options.wait_for_both or options.continue_alone:
        change["wait_for_both"] = options.wait_for_both
    roles: MainNode = client.post(PATH, change) if change else client.get(PATH)
    deadline = time.monotonic() + CHANGE_S
    while change and roles["is_changing"]:
        if time.monotonic() >= deadline:
            hint = "it completes by itself once both nodes are running; see `freecloud status`"
            raise DeadlineError(f"the change was saved, but has not taken effect after {CHANGE_S:g} s", hint=hint)
        time.sleep(POLL_S)
        roles = client.get(PATH)
    if options.json:
        output.result(roles)
    elif roles["main"] is not None:
        output.line(f"the main node is {describe_main_node(roles)}")
    elif roles["wait_for_both"]:
        output.line("there is no main node: with two always-on nodes, writes wait for both")
    else:
        output.line(f"there is no main node now; in a mesh of two always-on nodes it will be {roles['preferred']}")
    return 0


def describe_main_node(roles: MainNode) -> str:
    main, second = roles["main"], roles["second"]
    if roles["is_alone"]:
        text = f"{main}, alone until {second} is back"
    else:
        text = f"{main}, which continues alone if {second} is lost"
    return text if roles["preferred"] == main else f"{text}; the role will return to {second}"
