"""`freecloud health`: checks for scripts that a node is live, is ready, or can stop now."""

from __future__ import annotations

import argparse
import time
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, common, duration_ms
from mesh.errors import RefusedError, UnavailableError, UsageError

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.system import Health, StopCheck

WAIT = "10m"
POLL_S = 1.0
ASK_S = 30.0


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    check = parser.add_mutually_exclusive_group()
    check.add_argument("--ready", action="store_true", help="also require that the node has joined and is serving")
    check.add_argument("--can-stop", action="store_true", help="check that the node can stop or reboot now")
    parser.add_argument("--wait", action="store_true", help="with --can-stop: wait until it can")
    parser.add_argument("--timeout", metavar="DURATION", help=f"with --wait: give up after this time (default: {WAIT})")
    common(parser, run, "freecloud health --can-stop --wait")


def run(options: argparse.Namespace) -> int:
    if options.wait and not options.can_stop:
        raise UsageError("--wait needs --can-stop")
    if options.timeout is not None and not options.wait:
        raise UsageError("--timeout needs --can-stop --wait")
    if options.can_stop:
        return _run_stop_check(options)
    client = client_of(options, tell_age=False, checks_level=False)  # a probe must stay one cheap request
    answer: Health = client.get("/readyz" if options.ready else "/healthz")
    if options.json:
        output.result(answer)
    else:
        output.line("ready" if options.ready else "live")
    return 0


def _run_stop_check(options: argparse.Namespace) -> int:
    timeout = WAIT if options.timeout is None else options.timeout
    wait_s = duration_ms(timeout) / 1000
    client = client_of(options, tell_age=False)
    check = _wait_until_safe(client, wait_s) if options.wait else _ask(client)
    if options.json:
        output.result(check)
    else:
        for label, findings in ("danger", check["dangers"]), ("wait", check["waiting_for"]), ("cost", check["costs"]):
            for finding in findings:
                output.line(f"{label}: {finding['message']}")
    if check["can_stop"]:
        if not options.json:
            output.line("this node can stop now")
        return 0
    what = (
        f"it is still not safe to stop this node after {timeout}"
        if options.wait
        else "it is not safe to stop this node"
    )
    if check["dangers"]:
        return output.fail(RefusedError(what, hint="`freecloud status` says what to repair first", code="stop.danger"))
    hint = "try again, or raise --timeout" if options.wait else "add --wait to wait until it is"
    return output.fail(UnavailableError(what, hint=hint, code="stop.not-yet"))


def _ask(client: Client) -> StopCheck:
    check: StopCheck = client.call("GET", "/v1/daemon/can-stop", timeout=ASK_S)
    return check


def _wait_until_safe(client: Client, wait_s: float) -> StopCheck:
    """Return the first check that passes, or the last one. A danger can pass too, as when another node reboots."""
    deadline, progress = time.monotonic() + wait_s, output.Progress()
    try:
        while True:
            try:
                check = _ask(client)
            except UnavailableError as error:  # the node may be starting
                if time.monotonic() >= deadline:
                    raise
                progress.show(f"waiting: {error.what}")
            else:
                if check["can_stop"] or time.monotonic() >= deadline:
                    return check
                progress.show(f"waiting: {(check['dangers'] or check['waiting_for'])[0]['message']}")
            time.sleep(max(0.0, min(POLL_S, deadline - time.monotonic())))
    finally:
        progress.end()
