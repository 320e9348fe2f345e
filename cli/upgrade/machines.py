"""The sessions with the machines of an upgrade: one over SSH for each `--ssh`, and one with this machine."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from cli.ssh.connection import Connection
from cli.ssh.platforms import Platform
from cli.ssh.remote import UPGRADE_MODULES
from daemon.base.child_env import child_env
from daemon.base.escaping import one_line
from mesh.errors import DeadlineError, FreecloudError, UnreachableError

LOCAL = "this machine"
PING_S = 10.0


class Machine:
    """A session with `cli.ssh.remote.upgrader`, and what it has said about its node.

    Args:
        command: Starts a shell there.
        home: The node's state directory, if the user has named it.
    """

    def __init__(self, destination: str, command: Sequence[str], home: str | None) -> None:
        self.destination, self._home = destination, home
        self.is_local = destination == LOCAL
        pipe = subprocess.PIPE
        # ssh needs the terminal for its prompts. The local agent must outlive the terminal, and Ctrl-C.
        process = subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=pipe, env=child_env(os.environ), start_new_session=self.is_local
        )
        self._connection = Connection(process, destination)
        self._turn, self._closed = threading.Lock(), threading.Event()
        self._lost: FreecloudError | None = None

    def find(self, python: str | None, mesh_id: str) -> str:
        """Start the agent, and return a text that is the same for all ways to its node."""
        self._connection.start(getattr(sys, "_base_executable", None) if self.is_local else python, UPGRADE_MODULES)
        found = self.call("find", home=self._home, mesh_id=mesh_id)
        if found["python"] and python is None:
            self.call("use_python", python=found["python"])
            self._connection.load(UPGRADE_MODULES)
            self.call("find", home=found["home"], mesh_id=mesh_id)
        threading.Thread(target=self._keep_alive, daemon=True).start()
        return str(found["place"])

    def claim(self) -> None:
        facts = self.call("claim")
        node, mesh, quorum = (facts["status"][key] for key in ("node", "mesh", "quorum"))
        self.id, self.name, self.version = str(node["id"]), one_line(node["name"]), one_line(node["version"])
        self.level = int(node.get("feature_level", 0))
        self.mesh_id, self.mesh_level = str(mesh["id"]), int(mesh["feature_level"] or 0)  # 0 if it does not know
        self.is_trusted, self.is_leader = bool(node["trusted"]), quorum["leader"] == node["name"]
        self.platform = Platform(**facts["platform"])
        self.release = str(facts["release"])  # "" unless this command has installed the running version
        self.is_held, self.was_down = bool(facts["is_held"]), bool(facts["was_down"])
        self.can_return, self.has_arrow = bool(facts["can_return"]), bool(facts["has_arrow"])

    @property
    def is_lost(self) -> bool:
        return self._lost is not None

    def call(self, step: str, *, file: Path | None = None, **arguments: object) -> dict[str, Any]:
        with self._turn:
            if self._lost is not None:
                raise self._lost
            try:
                return self._connection.call(step, file=file, **arguments)
            except (UnreachableError, DeadlineError) as error:
                self._lost = error
                raise

    def close(self) -> None:
        self._closed.set()
        is_idle = self._turn.acquire(timeout=1)
        try:
            self._connection.close(may_kill=not self.is_local)
            self._lost = self._lost or UnreachableError(f"the session with {self.destination} has ended")
        finally:
            if is_idle:
                self._turn.release()

    def _keep_alive(self) -> None:
        while not self._closed.wait(PING_S):
            try:
                self.call("ping")
            except FreecloudError, ValueError:  # the next step reports it; ValueError if the pipes were closed
                return
