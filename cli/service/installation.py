"""Installs, starts and removes the node's systemd unit. A failed installation restores what ran before."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from cli.service import unit
from cli.service.manager import Manager
from cli.service.processes import Daemon, stop_apps
from daemon.client import Client
from daemon.config import ownership
from daemon.config.home import Home, daemon_pid, write_atomically
from mesh.errors import DeadlineError, FailedError, FreecloudError, RefusedError, UsageError

if TYPE_CHECKING:
    from daemon.documents.status import Status

READY_S = 120.0
POLL_S = 0.2
WAITING = ("daemon.no-address", "daemon.no-data-disk")
SELINUX_ENFORCE = Path("/sys/fs/selinux/enforce")


class Service:
    """Installs and removes the systemd unit that runs a node, and the private environment file beside it."""

    def __init__(self, manager: Manager, name: str) -> None:
        self.manager = manager
        self.name = name
        self.path = manager.unit_directory() / name
        self.environment_file = self.path.with_name(f"{name}.env")

    def installed(self) -> unit.Settings | None:
        """Return the settings of the installed unit, or None if there is none.

        Raises:
            RefusedError: The file was not written by this command.
        """
        if not self.path.exists():
            return None
        settings = unit.parse(self.path.read_text(errors="replace"))
        if settings is None:
            raise RefusedError(
                f"{self.path} was not written by `freecloud service install`",
                hint="stop that service and remove the file, or choose another name with --unit",
                code="service.foreign-unit",
            )
        try:
            private = unit.parse_variables(self.environment_file.read_text(errors="replace"))
        except FileNotFoundError:
            private = {}
        except ValueError as error:
            raise UsageError(f"cannot read {self.environment_file}", why=str(error)) from error
        return unit.Settings(settings.flags, {**settings.environment, **private}, settings.credential)

    def main_pid(self) -> int:
        return int(self.manager.show(self.name, "MainPID")["MainPID"] or 0)

    def install(self, text: str, variables: str, home: Home, outside: Daemon | None) -> Status:
        """Write, enable and start the unit, and return the node's status.

        Args:
            outside: The daemon that runs in this state directory without the service. The service replaces it.
        """
        previous = [path.read_bytes() if path.exists() else b"" for path in (self.path, self.environment_file)]
        was_running = self.main_pid() != 0
        try:
            self._write(text.encode(), variables.encode())
            self.manager.run("enable", "--no-reload", self.name)
            if outside is not None:
                outside.stop(home)
            return self._start(home)
        except DeadlineError as error:  # the daemon runs, and may still become ready
            raise FailedError(error.what, hint=error.hint) from error
        except FreecloudError:
            try:
                self._roll_back(previous[0], previous[1], was_running=was_running)
            finally:
                if outside is not None and daemon_pid(home) is None:
                    outside.start_again(home)
                    output.note("started the previous daemon again, outside the service")
            raise

    def uninstall(self, home: Home) -> None:
        """Stop the service and its apps, and remove its files. The state directory stays."""
        self._remove()
        if daemon_pid(home) is None and not stop_apps(home):
            output.warn("some apps are still stopping")

    def _write(self, text: bytes, variables: bytes) -> None:
        self.path.parent.mkdir(parents=True, exist_ok=True)
        if variables:
            write_atomically(self.environment_file, variables)
        else:
            self.environment_file.unlink(missing_ok=True)
        write_atomically(self.path, text)
        self.path.chmod(0o644)
        self.manager.run("daemon-reload")

    def _remove(self) -> None:
        self.manager.run("disable", "--no-reload", "--now", self.name)
        self._forget_failures()
        self.path.unlink()
        self.environment_file.unlink(missing_ok=True)
        self.manager.run("daemon-reload")

    def _forget_failures(self) -> None:
        if self.manager.show(self.name, "ActiveState")["ActiveState"] == "failed":
            self.manager.run("reset-failed", self.name)

    def _roll_back(self, text: bytes, variables: bytes, *, was_running: bool) -> None:
        if text:
            self.manager.run("stop", self.name)
            self._write(text, variables)
            if was_running:
                self.manager.run("start", self.name)
            output.note(f"restored the previous {self.path}")
        elif self.path.exists():
            self._remove()

    def _start(self, home: Home) -> Status:
        self._forget_failures()
        began, deadline = time.time(), time.monotonic() + READY_S
        self.manager.run("restart", self.name)
        hint = f"see `{self.manager.command('journalctl', '-u', self.name)}`"
        pid = self.main_pid()
        while pid and self.main_pid() == pid:
            if daemon_pid(home) == pid:
                try:
                    status: Status = Client(home.socket, on_stale=lambda seconds: None).get("/v1/status")
                    return status
                except FreecloudError as error:  # it does not serve yet
                    if error.stable_code in WAITING:  # probably a mistake, so restore what ran before
                        what = f"{self.name} did not start"
                        raise FailedError(what, why=error.why, hint=error.hint, code="service.failed") from error
                    if error.stable_code == "daemon.moving-data":
                        deadline = time.monotonic() + READY_S
            if time.monotonic() > deadline:
                raise DeadlineError(f"{self.name} is running, but did not answer within {READY_S:.0f} s", hint=hint)
            time.sleep(POLL_S)
        code = self.manager.show(self.name, "ExecMainStatus")["ExecMainStatus"]
        why = self.manager.last_message(self.name, began) or f"the daemon exited with status {code}"
        raise FailedError(f"{self.name} did not start", why=why, hint=hint, code="service.failed")


def check_owner(home: Home) -> None:
    """Refuse another user's state directory, because the service runs as the user who installs it."""
    ownership.check_owner(home.root)
    with suppress(FileNotFoundError):
        if home.lock.stat().st_uid != os.getuid():
            raise RefusedError(
                f"the state directory {home.root} belongs to another user",
                hint="run this command as that user, without sudo",
            )


def other_service_of(daemon: Daemon) -> str | None:
    """Return the service whose main process this daemon is. That service would start it again."""
    with suppress(OSError):
        if daemon.environment.get("SYSTEMD_EXEC_PID") == str(daemon.pid):
            names = Path(f"/proc/{daemon.pid}/cgroup").read_text().replace("\n", "/").split("/")
            return next((name for name in reversed(names) if name.endswith(".service")), None)
    return None


def check_selinux(python: str) -> None:
    """Refuse a Python that SELinux keeps the system's service manager from starting, because it is in a home folder."""
    with suppress(OSError):  # no SELinux, or a file system without labels
        if SELINUX_ENFORCE.read_text().strip() != "1":
            return
        for follow in (False, True):  # a virtual environment's Python is a link, which systemd must read too
            label = os.getxattr(python, "security.selinux", follow_symlinks=follow).decode(errors="replace")
            kind = "".join(label.rstrip("\0").split(":")[2:3])
            if kind.endswith(("home_t", "home_bin_t")):
                raise RefusedError(
                    f"SELinux keeps a system service from starting {python}",
                    why=f"it has the type {kind}, as files in a home folder do",
                    hint="install freecloud outside the home, with `PIPX_HOME=/opt/pipx PIPX_BIN_DIR=/usr/local/bin "
                    "pipx install --python /usr/bin/python3.14 .`, or run this command as a user other than root",
                    code="service.selinux",
                )
