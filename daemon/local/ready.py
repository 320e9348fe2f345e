"""Telling whoever started this process what it waits for, and once, however many lives the node has, that it serves."""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from contextlib import suppress

from daemon.documents.status import Addresses
from daemon.documents.system import Ready as ReadyDocument
from mesh.names import NodeId
from scheduler.runtimes.logs import escape_controls

STDERR = 2


class Ready:
    """The lines that `freecloud up --detach` reads, until one has the addresses; in the foreground, words for a person.

    Args:
        descriptor: The pipe that the starter reads, ours from now on; None in the foreground.
    """

    def __init__(self, descriptor: int | None) -> None:
        self._descriptor = descriptor
        self._is_detached = descriptor is not None
        self._notices: list[str] = []

    def add_notice(self, text: str) -> None:
        """Keep a notice for the next `tell`."""
        self._notices.append(text)

    def waits(self, text: str) -> None:
        """What this start waits for, when that may last: nobody should look at a silent terminal."""
        if self._descriptor is None:
            say(text)
            return
        with suppress(BrokenPipeError):
            os.write(self._descriptor, json.dumps({"text": text}).encode() + b"\n")

    def tell(self, node_id: NodeId, addresses: Addresses, notices: Sequence[str]) -> None:
        """This life of the node serves. The starter hears of the first one, the log of those after it."""
        notices, self._notices = [*self._notices, *notices], []
        if self._descriptor is not None:
            document: ReadyDocument = {"id": node_id, "addresses": addresses, "notices": list(notices)}
            with suppress(BrokenPipeError):  # whoever started it did not wait
                os.write(self._descriptor, json.dumps(document).encode() + b"\n")
            os.close(self._descriptor)
            # Its number may be any file's from here on.
            self._descriptor = None
            return
        for notice in notices:
            say(notice)
        if not self._is_detached:
            for name, address in addresses.items():
                if not address:
                    continue  # a guest listens for links alone
                say(f"{name.ljust(8)} {address}")
            if addresses.get("http"):
                say("open the dashboard with `freecloud dashboard` in another terminal")
        say("ready")


def say(text: str) -> None:
    """One line for a person; what is in it may be others' (attack 47). Whoever cannot be told ends nobody: the disk of
    the log may be full, or the terminal closed."""
    with suppress(OSError):
        os.write(STDERR, f"{escape_controls(text)}\n".encode())
