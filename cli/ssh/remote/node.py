"""Manages the node on a machine that is added over SSH: finds its state directory, stops it and starts it."""

from __future__ import annotations

import fcntl
import json
import os
import re
import shlex
import signal
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any, NamedTuple

from cli.ssh.remote.installation import Installation
from cli.ssh.remote.processes import Failure, cause, run

STOP_S = 60.0
SYSTEM_HOME = Path("/var/lib/freecloud")
"""Root's apps may run as other users, who cannot pass through /root."""

SYSTEM_UNITS = Path("/etc/systemd/system")
UNIT_HEADER = "# Written by `freecloud service install`"
NO_SYSTEMD = "systemd is not running"
NO_SERVICE_HERE = 5
"""The exit status of `service install` without systemd, or without a service manager for this user."""

KEPT_VARIABLES = re.compile(
    r"PATH|LD_LIBRARY_PATH|SSL_CERT_FILE|(?i:(https?|all|no)_proxy|(pip|npm_config)_\w+)"
    r"|FREECLOUD_(?!\w*(TOKEN|SECRET|PASSPHRASE)$|(HOME|NODE|NAME|ZONE|LABELS)$)\w+"
)
NOT_REPEATED = (
    *("home", "name", "zone", "labels", "part_time"),
    *("ready-descriptor", "join-descriptor", "key-descriptor"),
)
"""The mesh remembers a node's name, zone and labels, which may have been changed since the daemon started."""

SECRET_LOST = "the node no longer has its join secret; restart it with FREECLOUD_JOIN_SECRET_FILE to admit peers again"


class Program(NamedTuple):
    """The code and the settings of a daemon that was stopped."""

    python: str
    search_path: dict[str, str]  # PYTHONPATH, if it ran from a checkout
    flags: dict[str, str]


def default_home() -> Path:
    """Return the state directory that a plain `freecloud` command uses."""
    named = os.environ.get("FREECLOUD_HOME")
    return Path(named or Path(os.environ.get("XDG_DATA_HOME") or "~/.local/share", "freecloud")).expanduser().absolute()


class Node:
    """Finds, stops and starts the freecloud daemon on a machine that is added over SSH.

    `node.json` in the installation folder records how the daemon was last started.
    """

    def __init__(self, installation: Installation, home: str | None) -> None:
        self._python = str(installation.python)
        self._search_path: dict[str, str] = {}
        self._notices: list[str] = []
        self._file = installation.folder / "node.json"
        saved: dict[str, Any] = json.loads(self._file.read_text()) if self._file.exists() else {}
        unit_home = _home_of_default_unit()
        known = home or unit_home or saved.get("home")
        is_default = os.geteuid() != 0 or "FREECLOUD_HOME" in os.environ or (default_home() / "mesh").exists()
        self.home = Path(known).expanduser().absolute() if known else default_home() if is_default else SYSTEM_HOME
        self._start: dict[str, Any] = saved if saved.get("home") == str(self.home) else {"home": str(self.home)}
        if unit_home == str(self.home):
            self._start["unit"] = {"name": "freecloud.service", "user": os.geteuid() != 0}
        elif "unit" in self._start and not _is_our_unit(self._start["unit"]):
            del self._start["unit"]  # it was uninstalled

    def is_member(self, mesh_id: str) -> bool:
        """Return whether the node has joined this mesh already. Raise if it cannot join."""
        choices = f"choose another --remote-home; or, if you do not need its data, stop it and delete {self.home} there"
        if (self.home / "removed").exists():
            raise Failure(f"the node in {self.home} was removed from its mesh", hint=choices, code="fenced")
        try:
            content = (self.home / "mesh").read_bytes()
        except FileNotFoundError:
            return False
        if mesh_id.encode() not in content:
            raise Failure(f"the node in {self.home} belongs to another mesh", hint=choices, code="home.foreign")
        return True

    def wait_stopped(self) -> bool:
        """Wait until no daemon runs, and return False if one still does after STOP_S."""
        until = time.monotonic() + STOP_S
        while pid_in(self.home) is not None:
            if time.monotonic() > until:
                return False
            time.sleep(0.05)
        return True

    def stop(self) -> Program | None:
        """Stop the daemon, if one runs, and remember its settings. Its apps keep running for the next one."""
        if (pid := pid_in(self.home)) is None:
            return None
        command, variables = words_of(pid, "cmdline"), words_of(pid, "environ")
        if "daemon" not in command:
            raise Failure(f"cannot restart the daemon in {self.home}", why="it seems to run in a container")
        environment = dict(word.partition("=")[::2] for word in variables)
        flags = dict(word[2:].partition("=")[::2] for word in command if word.startswith("--"))
        if "key-descriptor" in flags and not environment.get("FREECLOUD_JOIN_SECRET_FILE"):
            self._notices.append(SECRET_LOST)
        self._start = {
            "home": str(self.home),
            "flags": {name.replace("_", "-"): value for name, value in flags.items() if name not in NOT_REPEATED},
            "environment": {name: value for name, value in environment.items() if KEPT_VARIABLES.fullmatch(name)},
            "directory": str(Path(f"/proc/{pid}/cwd").readlink()),
        } | {key: value for key, value in self._start.items() if key == "unit"}
        if unit := unit_of(pid, environment):
            if not _is_our_unit(unit):
                why = f"it belongs to {unit['name']}, which `freecloud service install` did not write"
                hint = "stop and disable that service first, or upgrade this node by hand"
                raise Failure(f"cannot restart the daemon in {self.home}", why=why, hint=hint)
            self._start["unit"] = unit
        self._save()
        keep_apps_python(self.home, command[0])
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)  # the unit restarts the daemon only after a failure
        if not self.wait_stopped():
            raise Failure(f"the daemon (pid {pid}) did not stop within {STOP_S:.0f} s")
        search_path = {name: value for name, value in environment.items() if name == "PYTHONPATH"}
        return Program(command[0], search_path, self._start["flags"])

    def start_previous(self, program: Program) -> list[str]:
        """Start the node as it ran before `stop`, and return notices for the user."""
        self._python, self._search_path = program.python, program.search_path
        self._start["flags"] = program.flags
        try:
            self.start({}, "", service=False)
        except Failure as error:
            raise Failure(error.fields["why"] or error.fields["what"]) from error
        return [] if "unit" in self._start else self._notices

    def start(self, given: Mapping[str, str], token: str, *, service: bool) -> tuple[bool, list[str]]:
        """Join or start the node. Return whether systemd runs it, and notices for the user."""
        if "unit" in self._start and not token:
            done = self._install_service(given)
            if done.returncode:
                raise Failure("the service did not start", why=cause(done))
            return True, []
        flags = dict(self._start.get("flags", {}))
        if given.get("listen", flags.get("listen")) != flags.get("listen"):
            flags.pop("advertise", None)  # it led to the old address
        flags |= given
        with suppress(OSError):  # relative paths in the settings then fail with their own message
            os.chdir(self._start.get("directory", Path.home()))
        done = self._freecloud(*(["join", "-"] if token else ["up"]), "--detach", *arguments_of(flags), stdin=token)
        if done.returncode:
            raise Failure("cannot join the mesh" if token else "the node is stopped and did not start", why=cause(done))
        self._start["flags"] = {name: value for name, value in flags.items() if name not in NOT_REPEATED}
        self._save()
        notices: list[str] = [*self._notices, *json.loads(done.stdout)["notices"]]
        if not service:
            return False, notices
        done = self._install_service({})
        if done.returncode == NO_SERVICE_HERE:
            why = cause(done)
            if why.startswith(NO_SYSTEMD):  # its hint is to do what was just done
                why = f"{NO_SYSTEMD} there"
            return False, [*notices, f"the node will not start by itself after a reboot: {why}"]
        if done.returncode:
            hint = "fix that and run this command again, or add --no-service"
            raise Failure("the node has joined, but its service was not installed", why=cause(done), hint=hint)
        return True, notices

    def status(self) -> dict[str, Any]:
        """Return what the running daemon says about itself."""
        done = self._freecloud("status")
        if done.returncode:
            raise Failure("the daemon does not answer", why=cause(done))
        node: dict[str, Any] = json.loads(done.stdout)["node"]
        return node

    def _install_service(self, given: Mapping[str, str]) -> CompletedProcess[str]:
        unit = self._start.get("unit")
        scope = [f"--unit={unit['name']}", *(["--user"] if unit["user"] else [])] if unit else []
        return self._freecloud("service", "install", *scope, *arguments_of(given))

    def _freecloud(self, *words: str, stdin: str = "") -> CompletedProcess[str]:
        command = [self._python, "-P", "-m", "cli.main", *words, "--json", f"--home={self.home}"]
        environment = {**self._start.get("environment", {}), **self._search_path, "FREECLOUD_NODE": ""}
        return run(command, stdin=stdin, extra=environment)

    def _save(self) -> None:
        write_private(self._file, json.dumps(self._start).encode())


def pid_in(home: Path) -> int | None:
    """Return the process id of the daemon that runs in a state directory."""
    with suppress(FileNotFoundError), (home / "lock").open() as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            text = lock.read(32).strip()
            return int(text) if text.isdigit() else None
    return None


def keep_apps_python(home: Path, daemon_python: str) -> None:
    """Record the apps' Python for a version that does not, and has no replica from which the next one could tell it.

    Apps that come to this node later then still run. See `daemon.local.apps_python`.
    """
    record = home / "apps-python"
    if not record.exists() and not any(home.glob("apps/*/bin/python")):
        write_private(record, os.fsencode(os.path.realpath(daemon_python)) + b"\n")


def write_private(path: Path, content: bytes, mode: int = 0o600) -> None:
    """Replace a file atomically and durably. By default, only its owner can read it."""
    temporary = path.with_suffix(".new")
    with open(temporary, "wb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(content)
        file.flush()
        os.fchmod(file.fileno(), mode)
        os.fsync(file.fileno())
    temporary.replace(path)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)


def arguments_of(flags: Mapping[str, str]) -> list[str]:
    """Spell the daemon's settings as flags of `freecloud up`."""
    words = []
    for name, value in flags.items():
        if name == "labels":
            words += [f"--label={label}" for label in value.split(",")]
        else:
            words.append("--unsandboxed" if name == "unsandboxed" else f"--{name}={value}")
    return words


def words_of(pid: int, name: str) -> list[str]:
    return os.fsdecode(Path(f"/proc/{pid}/{name}").read_bytes()).split("\0")[:-1]


def unit_of(pid: int, environment: Mapping[str, str]) -> dict[str, Any] | None:
    """Return the systemd service whose main process this is."""
    if environment.get("SYSTEMD_EXEC_PID") != str(pid):
        return None
    names = re.split(r"[/\n]", Path(f"/proc/{pid}/cgroup").read_text())
    services = [name for name in names if name.endswith(".service")]
    return {"name": services[-1], "user": any(name.startswith("user@") for name in services)} if services else None


def _unit_text(name: str, *, user: bool) -> str:
    """Return a unit that `freecloud service install` wrote, or ""."""
    config = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
    for folder in (Path.home() / ".config/systemd/user", config / "systemd/user") if user else (SYSTEM_UNITS,):
        with suppress(FileNotFoundError, PermissionError):
            if (text := (folder / name).read_text(errors="replace")).startswith(UNIT_HEADER):
                return text
    return ""


def _is_our_unit(unit: Mapping[str, Any]) -> bool:
    return bool(_unit_text(unit["name"], user=unit["user"]))


def _home_of_default_unit() -> str | None:
    text = _unit_text("freecloud.service", user=os.geteuid() != 0).replace("%%", "%")
    for line in re.findall(r"^ExecStart=(.*)", text, re.MULTILINE):
        with suppress(ValueError):  # unbalanced quotes, after an edit by hand
            return next((word[len("--home=") :] for word in shlex.split(line) if word.startswith("--home=")), None)
    return None
