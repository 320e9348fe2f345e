"""Runs on each machine during `freecloud upgrade`, and performs the steps that the CLI requests on stdin.

A step always runs to its end. If the CLI goes away while the node is held, this process watches the node for a while.
"""

from __future__ import annotations

import fcntl
import json
import os
import signal
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

from cli.ssh.remote.agent import Agent, Answer, describe_platform, failure_of
from cli.ssh.remote.checks import stop_check, working_parts
from cli.ssh.remote.daemons import Daemon, running_homes
from cli.ssh.remote.installation import reuse_bytecode
from cli.ssh.remote.launchers import launcher
from cli.ssh.remote.node import Node
from cli.ssh.remote.processes import Failure, run
from cli.ssh.remote.switch import Switch, journals, prune

IDLE_S = 90
"""The CLI calls every few seconds. Without this limit, a cut connection would keep the lock for hours."""

LOCK_S = 300.0
GUARD_S, GUARD_POLL_S, DOWN_S, RESTARTS_MAX = 600.0, 1.0, 20.0, 3
PRINT_PATH = "import sys; print(*sys.path, sep='\\n')"
PRINT_PYTHON_VERSION = "import sys; print(sys.version_info[:2])"
OWN_SELF_TEST = "from cli.ssh.remote.installation import SELF_TEST; exec(SELF_TEST)"


class Upgrader(Agent):
    """The steps of an upgrade, one method each."""

    _switch: Switch

    def __init__(self) -> None:
        super().__init__()
        self._lock: IO[bytes] | None = None
        self._search_path: list[str] = []  # of the running version, if it has the same Python

    def ping(self) -> None:
        """Show that the CLI is still there."""

    def find(self, home: str | None, mesh_id: str) -> Answer:
        """Choose the node. Nothing is locked, because two destinations may lead to the same one."""
        usual = Node(self.installation, home).home
        others = [] if home else [*running_homes(), *(Path(each["home"]) for each in journals(self.installation))]
        members = [each for each in dict.fromkeys((usual, *others)) if _is_member(each, mesh_id)]
        running = [each for each in members if Daemon(each).pid() is not None]
        if not (found := running or members):
            hint = "log in as the user who runs the node, or name its state directory with --remote-home"
            raise Failure(f"{usual} has no node of this mesh", hint=hint)
        if len(found) > 1 and usual not in found:
            raise Failure(f"it has nodes in {found[0]} and {found[1]}", hint="choose one with --remote-home")
        self._switch = Switch(self.installation, found[0])
        place = found[0].stat()
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        python = _other_copy_of_python(self._switch.daemon) if place.st_uid == os.geteuid() else ""
        return {"home": str(found[0]), "place": f"{boot} {place.st_dev} {place.st_ino}", "python": python}

    def use_python(self, python: str) -> None:
        """Start again with the daemon's Python, so that the new version and its apps stay on it."""
        os.execv(python, [python, *sys.orig_argv[1:]])

    def claim(self) -> Answer:
        """Keep other runs away from the node, revive it if an earlier run has left it down, and describe it."""
        switch, until = self._switch, time.monotonic() + LOCK_S
        switch.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        while not self._try_lock():
            if time.monotonic() > until:
                raise Failure("another `freecloud upgrade` is working on this node", hint="try again later")
            time.sleep(0.2)
        switch.load()
        switch.start_stopped()
        if was_down := switch.is_held and not self._answers(DOWN_S):
            switch.back()
        start, status = switch.daemon.describe(), switch.daemon.get("/v1/status")
        prefix = Path(start["python"]).parents[1]
        return {
            "status": {key: status[key] for key in ("node", "mesh", "quorum")},
            "platform": describe_platform(),
            "release": prefix.name if prefix.parent == self.installation.releases else "",
            "is_held": switch.is_held,
            "was_down": was_down,
            "can_return": "feature_level" in status["node"] and switch.can_return(),
            "has_arrow": any(prefix.glob("lib/python*/site-packages/pyarrow")),
        }

    def mesh(self) -> Answer:
        daemon = self._switch.daemon
        keys = ("id", "name", "state", "trusted", "hosted", "version", "feature_level")
        nodes = [{key: node.get(key) for key in keys} for node in daemon.get("/v1/nodes")["nodes"]]
        return {"nodes": nodes, "feature_level": daemon.get("/v1/status")["mesh"]["feature_level"]}

    def get(self, path: str) -> Answer:
        return {"answer": self._switch.daemon.get(path)}

    def select(self, sql: str) -> Answer:
        """Run one statement in a read-only transaction."""
        return {"rows": self._switch.daemon.get("/v1/db/query", request={"sql": sql, "read_only": True})["rows"]}

    def links(self) -> Answer:
        """List the mesh's links. A version without hosted nodes has no such route, and relays through none."""
        daemon = self._switch.daemon
        has_hosted = any(node.get("hosted") for node in daemon.get("/v1/nodes")["nodes"])
        links = daemon.get("/v1/links")["links"] if has_hosted else []
        return {"links": [{key: link[key] for key in ("node", "peer", "via")} for link in links]}

    def has_release(self, name: str) -> Answer:
        """Check for an installation. If it is missing, keep the installation folder locked until `keep_release`."""
        self.installation.lock()
        if is_there := bool(self.installation.fingerprint(self.installation.releases / name)):
            self.installation.unlock()
        return {"is_there": is_there}

    def reuse(self, pins: Sequence[str]) -> Answer:
        """Take the unchanged dependencies from the running version, which saves the transfer and the space."""
        start = self._switch.daemon.describe()
        if os.path.realpath(start["python"]) != os.path.realpath(sys.executable) or not Path(start["python"]).exists():
            return {"reused": []}
        done = run([start["python"], "-P", "-c", PRINT_PATH], extra=start["environment"], inherit=False)
        self._search_path = done.stdout.splitlines()
        return {"reused": self.installation.reuse(self._search_path, pins)}

    def keep_release(self, name: str, packages: Sequence[str]) -> None:
        if previous := next((each for each in self._search_path if Path(each, "daemon/version.py").exists()), None):
            reuse_bytecode(self.installation.staged_packages, packages, Path(previous))
        self.installation.verify(name, packages, OWN_SELF_TEST)
        command = self.installation.keep_as(name) / "bin" / "freecloud"
        command.write_text(launcher(str(command.with_name("python"))))
        command.chmod(0o755)
        self.installation.clean()
        self.installation.unlock()

    def can_stop(self) -> Answer:
        return stop_check(self._switch.daemon)

    def check_settings(self, name: str) -> None:
        self._switch.check_settings(self._python_of(name))

    def switch(self, name: str, advice: Mapping[str, str]) -> Answer:
        return {"notices": self._switch.forward(self._python_of(name), advice)}

    def working_parts(self) -> Answer:
        daemon = self._switch.daemon
        lists_replicas = "feature_level" in daemon.get("/v1/status")["node"]  # the first release has neither
        return {"parts": working_parts(daemon) if lists_replicas else []}

    def stop_for(self, name: str, worked: Sequence[str]) -> Answer:
        return {"notices": self._switch.stop_for(self._python_of(name), worked)}

    def start_stopped(self) -> None:
        self._switch.start_stopped()

    def resume(self, advice: Mapping[str, str] | None) -> None:
        self._switch.resume(advice or self._switch.journal["advice"])

    def check(self) -> Answer:
        return self._switch.verdict()

    def query(self) -> Answer:
        return {"problem": self._switch.query()}

    def undo(self) -> Answer:
        if self._switch.is_held:
            self._switch.back()
        return {"version": self._switch.journal["version"]}

    def release(self) -> None:
        self._switch.release()

    def level(self) -> Answer:
        return {"level": self._switch.daemon.get("/v1/status")["node"]["feature_level"]}

    def prune(self) -> None:
        self.installation.lock()
        prune(self.installation)
        self.installation.unlock()

    def guard(self) -> None:
        """Start a stopped node once the CLI has gone, and return a held one that dies soon. A new run ends this."""
        self.installation.clean()
        self.installation.unlock()
        if self._lock is None:
            return
        self._switch.start_stopped()
        if not self._switch.is_held:
            return
        switch, until, pids = self._switch, time.monotonic() + GUARD_S, set()
        seen_at = time.monotonic()
        while time.monotonic() < until:
            self._lock.close()
            time.sleep(GUARD_POLL_S)
            if not self._try_lock() or not (switch.daemon.home / "mesh").exists():
                return
            switch.load()
            if not switch.is_held or (switch.daemon.home / "drained").exists():  # that file is from `freecloud down`
                return
            pids |= {switch.daemon.pid()} - {None}
            seen_at = time.monotonic() if self._answers(0) else seen_at
            if time.monotonic() - seen_at > DOWN_S or len(pids) > RESTARTS_MAX:
                switch.back()

    def _python_of(self, name: str) -> str:
        return str(self.installation.releases / name / "bin" / "python")

    def _answers(self, wait_s: float) -> bool:
        until = time.monotonic() + wait_s
        while True:
            with suppress(Failure):
                return bool(self._switch.daemon.get("/v1/status"))
            if time.monotonic() > until or self._switch.daemon.pid() is None:
                return False
            time.sleep(0.5)

    def _try_lock(self) -> bool:
        lock = self._switch.path.with_suffix(".lock").open("ab")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            lock.close()
            return False
        self._lock = lock
        return True


def _other_copy_of_python(daemon: Daemon) -> str:
    """Return the daemon's Python if it is another installation of this process's version, or else ""."""
    python = os.path.realpath(daemon.python() or sys.executable)
    if python == os.path.realpath(sys.executable) or not Path(python).is_file():
        return ""
    version = run([python, "-I", "-c", PRINT_PYTHON_VERSION]).stdout.strip()
    return python if version == str(sys.version_info[:2]) else ""


def _is_member(home: Path, mesh_id: str) -> bool:
    with suppress(OSError):
        return mesh_id.encode() in (home / "mesh").read_bytes() and not (home / "removed").exists()
    return False


def _give_up(number: int, frame: Any) -> None:
    raise EOFError


def _request() -> bytes:
    signal.alarm(IDLE_S)
    try:
        return sys.stdin.buffer.readline()
    finally:
        signal.alarm(0)


def serve(marker: str) -> None:
    """Answer requests until the input ends. A failed step does not end the session."""

    def send(answer: Answer | None) -> None:
        os.write(1, f"\n{marker} {json.dumps(answer or {})}\n".encode())

    os.umask(0o022)  # apps that run as other users read the code
    signal.signal(signal.SIGALRM, _give_up)
    signal.signal(signal.SIGHUP, lambda number, frame: None)  # the daemon would inherit SIG_IGN
    upgrader = Upgrader()
    try:
        with suppress(OSError, EOFError):  # the session was lost
            send(None)
            while (line := _request()).endswith(b"\n"):
                send(_perform(upgrader, *json.loads(line)))
    finally:
        if os.fork() == 0:  # the session ends with the parent
            os.setsid()
            for stream in (0, 1, 2):
                os.dup2(os.open(os.devnull, os.O_RDWR), stream)
            upgrader.guard()


def _perform(upgrader: Upgrader, step: str, arguments: Mapping[str, Any]) -> Answer | None:
    try:
        answer: Answer | None = getattr(upgrader, step)(**arguments)
        return answer
    except Failure as error:
        return {"error": error.fields}
    except OSError as error:
        return {"error": failure_of(error, str(upgrader.installation.folder)).fields}
