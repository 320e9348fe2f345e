"""`freecloud down`: move this node's apps to other nodes, then stop it gracefully."""

from __future__ import annotations

import argparse
import time
from contextlib import closing
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, common, home_of, is_linux, node_of
from mesh.errors import FailedError, UnreachableError

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.nodes import Node
    from daemon.documents.system import StopLine

DRAIN_TIMEOUT_S = 120.0
STOP_TIMEOUT_S = 30.0
APPS_TIMEOUT_S = 600.0
"""The longest `stop.grace`."""

QUIET_S = 5.0
TAKEN_BACK_S = 6.0
POLL_S = 0.05
"""The daemon is no child of this process: only its lock on the home tells that it is gone."""


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--now", action="store_true", help="stop without waiting for apps to move to other nodes")
    common(parser, run, "freecloud down")


def run(options: argparse.Namespace) -> int:
    client = client_of(options, checks_level=False)
    progress = output.Progress()
    event: StopLine
    last: StopLine = {"text": "", "stopped": False}
    body = {"drain": not options.now}
    try:
        try:
            with closing(client.lines("POST", "/v1/daemon/stop", body=body, timeout=DRAIN_TIMEOUT_S)) as events:
                for event in events:
                    last = event
                    progress.show(event["text"])
        except UnreachableError:
            if not last["stopped"]:  # it ends, and may be quicker than its last byte
                raise
        finally:
            progress.end()
        _wait_until_gone(options)
    except KeyboardInterrupt:
        progress.end()
        output.note(f"interrupted: {'the daemon is still stopping' if last['stopped'] else _what_became(client)}")
        raise
    for warning in last.get("warnings", []):
        output.warn(warning)
    if options.json:
        output.result(last)
    else:
        output.note("stopped")
    return 0


def _what_became(client: Client) -> str:
    """The daemon was left in the middle of its answer, and takes back what it has done so far."""
    limit = time.monotonic() + TAKEN_BACK_S
    while True:
        try:
            nodes: list[Node] = client.get("/v1/nodes")["nodes"]
        except UnreachableError:
            return "the daemon has stopped"
        own = next((node for node in nodes if node["self"]), None)
        if own is None or own["state"] != "draining":
            return "the node keeps running"
        if time.monotonic() > limit:
            back = f"undo that with `freecloud nodes drain {own['name']} --off`"
            return f"the node is running but still drained; {back}"
        time.sleep(POLL_S)


def _wait_until_gone(options: argparse.Namespace) -> None:
    """Return when the daemon and its apps have ended, so that the home may be moved or removed."""
    if node_of(options) or not is_linux():
        return
    from daemon.config.home import Home, daemon_pid
    from daemon.local.app_processes import shims_of

    home, began, is_told = Home(home_of(options)), time.monotonic(), False
    limit = began + STOP_TIMEOUT_S
    while daemon_pid(home) is not None:
        if QUIET_S < time.monotonic() - began < APPS_TIMEOUT_S and shims_of(home):
            if not is_told:
                output.note("waiting for apps to exit, for as long as their `stop.grace` allows")
            limit, is_told = time.monotonic() + STOP_TIMEOUT_S, True
            time.sleep(10 * POLL_S)
        if time.monotonic() > limit:
            raise FailedError(f"the daemon did not stop within {STOP_TIMEOUT_S:.0f} s", hint=f"see {home.daemon_log}")
        time.sleep(POLL_S)
