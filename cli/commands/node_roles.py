"""`freecloud nodes set`: change a node's settings in the cluster state."""

from __future__ import annotations

import argparse
import time
from typing import TYPE_CHECKING, Any

from cli import output
from cli.commands.node_traffic import set_allowance
from cli.options import about, client_of, verb
from daemon.client import segment
from mesh.errors import DeadlineError, NoQuorumError

if TYPE_CHECKING:
    from daemon.documents.nodes import NodeRole

POLL_S = 0.3

STALLED_S = 600.0
"""The command stops waiting when nothing has moved for this long. The mesh goes on by itself."""


def add_set_verb(place: Any) -> None:
    summary = "set a node's role or traffic allowance"
    parser = verb(place, "set", summary, set_node, "freecloud nodes set laptop --part-time")
    about(parser, "name", "node", help="node name or ID")
    role = parser.add_mutually_exclusive_group(required=True)
    role.add_argument("--part-time", action="store_true", help="it sleeps or is often off, so nothing may wait for it")
    role.add_argument("--always-on", action="store_true", help="rely on it for votes and copies")
    role.add_argument("--traffic-allowance", metavar="SIZE", help="a hosted node's monthly limit, `none` or `default`")
    parser.add_argument("--no-wait", action="store_true", help="return before votes and data have moved")


def set_node(options: argparse.Namespace) -> int:
    if options.traffic_allowance is not None:
        return set_allowance(options)
    role = _change_role(options)
    if role["pending"] and not options.no_wait:
        role = _wait(options, role)
    for warning in role["warnings"]:
        output.warn(warning)
    if options.json:
        output.result(role)
    elif role["pending"]:
        output.line(f"{role['name']} is becoming {_word(role)}; keep it running to move {', '.join(role['pending'])}")
    else:
        output.line(f"{role['name']} is {_word(role)}{', and may be off at any time' * role['part_time']}")
    return 0


def _word(role: NodeRole) -> str:
    return "part-time" if role["part_time"] else "always-on"


def _path(options: argparse.Namespace) -> str:
    return f"/v1/nodes/{segment(options.name)}/role"


def _change_role(options: argparse.Namespace) -> NodeRole:
    try:
        role: NodeRole = client_of(options).post(_path(options), {"part_time": options.part_time})
    except NoQuorumError as error:
        hint = "a change of role needs a quorum, so first start the voters that are off or asleep"
        raise NoQuorumError(error.what, why=error.why, hint=hint) from error
    return role


def _wait(options: argparse.Namespace, role: NodeRole) -> NodeRole:
    client, progress, until = client_of(options), output.Progress(), time.monotonic() + STALLED_S
    try:
        while pending := role["pending"]:
            if time.monotonic() >= until:
                raise DeadlineError(
                    f"{role['name']} is {_word(role)}, but has not finished moving {', '.join(pending)}",
                    why=f"no progress for {STALLED_S / 60:g} minutes",
                    hint="keep it running, see `freecloud status`, and repeat this command to wait again",
                )
            progress.show(f"making {role['name']} {_word(role)}: moving {', '.join(pending)}")
            time.sleep(POLL_S)
            role = client.get(_path(options))
            until = until if role["pending"] == pending else time.monotonic() + STALLED_S
    finally:
        progress.end()
    return role
