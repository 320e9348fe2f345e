"""Reports startup progress and readiness to the CLI process that started the daemon, or to the terminal."""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from mesh.names import NodeId
from scheduler.runtimes.logs import escape_controls

if TYPE_CHECKING:
    from daemon.documents.problem import Problem
    from daemon.documents.status import Addresses
    from daemon.documents.system import Ready as ReadyDocument

STDERR = 2


class Ready:
    """Reports startup progress and readiness: as JSON lines to `freecloud up --detach`, or as text in the foreground.

    Args:
        descriptor: The pipe that the CLI reads, which this object now owns; None in the foreground.
    """

    def __init__(self, descriptor: int | None) -> None:
        self._descriptor = descriptor
        self._is_detached = descriptor is not None
        self._notices: list[str] = []

    def add_notice(self, text: str) -> None:
        """Queue a notice to be shown when the node next reports that it is ready."""
        self._notices.append(text)

    def waits(self, text: str) -> None:
        """Report what startup is waiting for, so that a slow step does not leave the terminal silent."""
        if self._descriptor is None:
            say(text)
            return
        with suppress(BrokenPipeError):
            os.write(self._descriptor, json.dumps({"text": text}).encode() + b"\n")

    def stays_waiting(self, text: str, problem: Problem) -> None:
        """Report a wait that may be long. A waiting CLI ends with the problem, and the daemon keeps running."""
        say(text)
        if self._descriptor is not None:
            with suppress(BrokenPipeError):
                os.write(self._descriptor, json.dumps({"problem": problem}).encode() + b"\n")
            os.close(self._descriptor)
            self._descriptor = None

    def tell(self, node_id: NodeId, addresses: Addresses, notices: Sequence[str]) -> None:
        """Report that the node is ready. A waiting CLI gets the first report; those after a restart go to the log."""
        notices, self._notices = [*self._notices, *notices], []
        if self._descriptor is not None:
            document: ReadyDocument = {"id": node_id, "addresses": addresses, "notices": list(notices)}
            with suppress(BrokenPipeError):  # the CLI did not wait
                os.write(self._descriptor, json.dumps(document).encode() + b"\n")
            os.close(self._descriptor)
            # The descriptor's number may now be reused for another file.
            self._descriptor = None
            return
        for notice in notices:
            say(notice)
        if not self._is_detached:
            for name, address in addresses.items():
                if not address:
                    continue  # an untrusted node does not open every port
                say(f"{name.ljust(8)} {address}")
            if addresses.get("http"):
                say("open the dashboard with `freecloud dashboard` in another terminal")
        say("ready")


def say(text: str) -> None:
    """Write a line to stderr. Control characters are escaped, because the text may be untrusted.

    Write errors are ignored, so that a full disk or a closed terminal does not stop the node.
    """
    with suppress(OSError):
        os.write(STDERR, f"{escape_controls(text)}\n".encode())
