"""Finds, queries, stops and starts the daemon that `freecloud upgrade` works on, whichever version it runs."""

from __future__ import annotations

import http.client
import json
import os
import re
import signal
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any

from cli.ssh.remote.node import NOT_REPEATED, arguments_of, pid_in, unit_of, words_of
from cli.ssh.remote.processes import Failure, cause, run

ASK_S = 10.0
ANSWER_BYTES_MAX = 16 << 20
STOP_S = 60.0
START_S = 180.0
BY_HAND = "upgrade this node by hand"

NOT_KEPT = re.compile(r".*(TOKEN|SECRET|PASSPHRASE|PASSWORD|API_KEY)|FREECLOUD_(HOME|NODE|NAME|ZONE|LABELS)")
"""Credentials are not written to disk, and the mesh remembers the node's name, zone and labels."""

Start = dict[str, Any]
"""How a daemon was started: `python`, `flags`, `environment`, `directory`, `umask` and `unit`."""


def running_homes() -> list[Path]:
    """Return the state directories of this user's daemons, apart from those in containers."""
    homes = set()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has ended, or belongs to another user
            words = words_of(int(process.name), "cmdline")
            is_daemon = "daemon" in words[1:4] and process.stat().st_uid == os.geteuid()
            if is_daemon and (process / "ns/mnt").samefile("/proc/self/ns/mnt"):
                homes |= {Path(word.partition("=")[2]) for word in words if word.startswith("--home=")}
    return sorted(homes)


class Daemon:
    """The daemon of one state directory."""

    def __init__(self, home: Path) -> None:
        self.home = home

    def pid(self) -> int | None:
        return pid_in(self.home)

    def python(self) -> str:
        """Return the interpreter that it runs, or "" if it does not run."""
        with suppress(OSError, IndexError):  # it has just ended
            if (pid := self.pid()) is not None:
                return words_of(pid, "cmdline")[0]
        return ""

    def get(self, path: str, limit_s: float = ASK_S, *, request: object = None) -> Any:
        """Ask its API, by POST if there is a request. This needs none of the installed code, which may be broken."""
        connection = http.client.HTTPConnection("localhost", timeout=limit_s)
        try:
            folder = os.open(self.home / "run", os.O_PATH)  # the full path may be too long for a socket address
            try:
                connection.sock = socket.socket(socket.AF_UNIX)
                connection.sock.settimeout(limit_s)
                connection.sock.connect(f"/proc/self/fd/{folder}/daemon.sock")
            finally:
                os.close(folder)
            if request is None:
                connection.request("GET", path)
            else:
                headers = dict.fromkeys(("Content-Type", "Accept"), "application/json")
                connection.request("POST", path, json.dumps(request), headers)
            response = connection.getresponse()
            body = response.read(ANSWER_BYTES_MAX)
            if response.status != 200:
                raise Failure(f"the daemon answers {path} with status {response.status}")
            return json.loads(body)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise Failure("the daemon does not answer", why=str(error)) from error
        finally:
            connection.close()

    def command(self, python: str, environment: Mapping[str, str], *words: str) -> CompletedProcess[str]:
        line = [python, "-P", "-m", "cli.main", *words, "--json", f"--home={self.home}"]
        return run(line, limit_s=START_S, extra={**environment, "FREECLOUD_NODE": ""})

    def describe(self) -> Start:
        """Return how the running daemon was started. Raise if it could not be started like that again."""
        what = f"cannot restart the daemon in {self.home}"
        if (pid := self.pid()) is None:
            raise Failure(f"no daemon runs in {self.home}", hint="start it with `freecloud up --detach`")
        process = Path(f"/proc/{pid}")
        command = words_of(pid, "cmdline") if process.exists() else []
        if "daemon" not in command or _is_container_main(pid):
            raise Failure(what, why="it runs in a container", hint="start that container from a new image")
        if process.stat().st_uid != os.geteuid():
            raise Failure(what, why="it belongs to another user", hint="log in as that user")
        environment = dict(word.partition("=")[::2] for word in words_of(pid, "environ"))
        flags = dict(word[2:].partition("=")[::2] for word in command if word.startswith("--"))
        if (unit := unit_of(pid, environment)) and not unit["user"] and os.geteuid() != 0:
            raise Failure(what, why=f"only root can restart {unit['name']}", hint=BY_HAND)
        if not unit and environment.get("FREECLOUD_PASSPHRASE_FILE", "").startswith(("/dev/std", "/dev/fd", "/proc/")):
            raise Failure(what, why="its passphrase came from a pipe", hint=BY_HAND)
        umask = re.search(r"^Umask:\s*(\d+)", (process / "status").read_text(), re.MULTILINE)
        has_secret = "FREECLOUD_JOIN_SECRET_FILE" in environment or "key-descriptor" not in flags
        return {
            "python": command[0],
            "flags": {name.replace("_", "-"): value for name, value in flags.items() if name not in NOT_REPEATED},
            "environment": {name: value for name, value in environment.items() if not NOT_KEPT.fullmatch(name)},
            "directory": str((process / "cwd").readlink()),
            "umask": int(umask[1], 8) if umask else 0o022,
            "unit": unit,
            "is_foreground": not unit and "ready-descriptor" not in flags,
            "loses_secret": not unit and not has_secret,
        }

    def stop(self, start: Start) -> None:
        """Stop the daemon alone, by force if it hangs. Its apps keep running for the next one."""
        if start["unit"]:
            systemctl(start["unit"], "stop")
        for number in (signal.SIGTERM, signal.SIGKILL):
            if (pid := self.pid()) is None:
                return
            with suppress(ProcessLookupError):
                os.kill(pid, number)
            if _wait(lambda pid=pid: self.pid() != pid, STOP_S):  # type: ignore[misc]
                return
        raise Failure(f"the daemon (pid {pid}) does not stop")

    def start(self, start: Start) -> None:
        """Start the daemon, and wait until it answers from the Python that `start` names."""
        why = self._start_unit(start["unit"]) if start["unit"] else self._start_detached(start)
        if not (python := self.python()):
            raise Failure("the daemon did not start", why=why or self.last_words(start))
        if Path(python).parent.resolve() != Path(start["python"]).parent.resolve():
            raise Failure(f"the daemon was started with {python}, and not with {start['python']}", hint=BY_HAND)
        self.get("/v1/status")

    def last_words(self, start: Start) -> str:
        """Return the last line that the daemon has logged."""
        if unit := start["unit"]:
            selection = f"--{'user-' if unit['user'] else ''}unit={unit['name']}"
            lines = run(["journalctl", "--quiet", "--output=cat", "--lines=1", "--identifier=freecloud", selection])
            return lines.stdout.strip()[:300]
        with suppress(OSError), (self.home / "daemon.log").open("rb") as log:
            log.seek(max(0, log.seek(0, os.SEEK_END) - 4096))
            return log.read().decode(errors="replace").strip().rpartition("\n")[2][:300]
        return ""

    def _start_detached(self, start: Start) -> str:
        line = [start["python"], "-P", "-m", "cli.main", "up", "--detach", "--json", f"--home={self.home}"]
        enter_directory(start)
        umask = os.umask(start["umask"])
        try:
            done = run([*line, *arguments_of(start["flags"])], extra=start["environment"], inherit=False)
        finally:
            os.umask(umask)
        return cause(done) if done.returncode else ""

    def _start_unit(self, unit: Mapping[str, Any]) -> str:
        run(_systemctl_line(unit, ["reset-failed"]), extra=_manager_variables())  # it fails if the unit is not loaded
        systemctl(unit, "start")
        first = _main_pid(unit)

        def has_settled() -> bool:
            with suppress(Failure):  # it does not serve yet
                return first == "0" or _main_pid(unit) != first or bool(self.get("/v1/status"))
            return False

        _wait(has_settled, START_S)
        return ""


def enter_directory(start: Start) -> None:
    os.chdir(start["directory"] if Path(start["directory"]).is_dir() else "/")


def systemctl(unit: Mapping[str, Any], *words: str) -> str:
    line = _systemctl_line(unit, words)
    if (done := run(line, extra=_manager_variables())).returncode:
        raise Failure(f"`{' '.join(line)}` failed", why=cause(done))
    return done.stdout.strip()


def _systemctl_line(unit: Mapping[str, Any], words: Sequence[str]) -> list[str]:
    name = [] if words[0] == "daemon-reload" else ["--", unit["name"]]
    return ["systemctl", *(["--user"] if unit["user"] else []), "--no-ask-password", *words, *name]


def _manager_variables() -> dict[str, str]:
    runtime = Path(f"/run/user/{os.geteuid()}")  # `su` and `sudo -u` leave the variable unset, or another user's
    return {"XDG_RUNTIME_DIR": str(runtime)} if runtime.is_dir() else {}


def _main_pid(unit: Mapping[str, Any]) -> str:
    return systemctl(unit, "show", "--value", "--property=MainPID")


def _is_container_main(pid: int) -> bool:
    with suppress(OSError):  # /proc hides the processes of other users
        *_, script, child = ["", "", *words_of(1, "cmdline")]
        return script.endswith("/container_init.py") and child == str(pid)
    return False


def _wait(is_done: Callable[[], bool], seconds: float) -> bool:
    until = time.monotonic() + seconds
    while not is_done():
        if time.monotonic() > until:
            return False
        time.sleep(0.1)
    return True
