"""The systemd service manager, of the system or of this user, through `systemctl`, `loginctl` and `journalctl`."""

from __future__ import annotations

import os
import pwd
import subprocess
import time
from pathlib import Path

from mesh.errors import FailedError, UnavailableError

BOOTED = Path("/run/systemd/system")
"""Exists if systemd is the init system; see sd_booted(3)."""

LINGERING = Path("/var/lib/systemd/linger")
SYSTEM_UNITS = Path("/etc/systemd/system")
COMMAND_S = 300.0
USER_MANAGER_S = 20.0


def require_systemd() -> None:
    if not BOOTED.is_dir():
        raise UnavailableError(
            "systemd is not running on this machine",
            hint="use `freecloud up --detach`, or run `freecloud up` under your own service manager",
            code="service.no-systemd",
        )


class Manager:
    """Controls the system's or the user's systemd instance, through `systemctl` and related commands.

    Args:
        user: Whether it is this user's, and not the system's.
    """

    def __init__(self, *, user: bool) -> None:
        self.user = user
        self._scope = ["--user"] if user else []

    def command(self, program: str, *words: str) -> str:
        """Return a command line for the user to type."""
        return " ".join([program, *self._scope, *words])

    def run(self, *words: str) -> str:
        """Run systemctl and return its output.

        Raises:
            FailedError: It failed.
        """
        done = _run(["systemctl", *self._scope, "--no-ask-password", *words])
        if done.returncode:
            raise FailedError(f"`{self.command('systemctl', *words)}` failed", why=" ".join(done.stderr.split()))
        return done.stdout

    def show(self, unit: str, *names: str) -> dict[str, str]:
        lines = self.run("show", f"--property={','.join(names)}", unit).splitlines()
        return dict.fromkeys(names, "") | dict(line.partition("=")[::2] for line in lines)

    def is_shutting_down(self) -> bool:
        return _run(["systemctl", *self._scope, "is-system-running"]).stdout.strip() == "stopping"

    def unit_directory(self) -> Path:
        """Return the directory for the administrator's or the user's units."""
        if not self.user:
            return SYSTEM_UNITS
        if BOOTED.is_dir():  # the manager does not see an XDG_CONFIG_HOME that only the shell sets
            first = _run(["systemctl", "--user", "show", "--property=UnitPath", "--value"]).stdout.partition(" ")[0]
            if first.startswith("/") and first.endswith("/user.control"):
                return Path(first).with_name("user")
        return Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config", "systemd", "user")

    def last_message(self, unit: str, since: float) -> str:
        """Return the last line that the daemon wrote after this time, or "" if the journal does not show one."""
        selection = [f"--{'user-' if self.user else ''}unit={unit}", f"--since=@{since:.6f}", "--identifier=freecloud"]
        lines = _run(["journalctl", "--quiet", "--output=cat", "--lines=20", *selection]).stdout.strip().splitlines()
        errors = [line for line in lines if line.startswith("freecloud: ")]
        return (errors or lines or [""])[-1].removeprefix("freecloud: ")

    def keep_running(self) -> None:
        """Enable lingering, without which a user's manager starts at login and stops at logout.

        Raises:
            UnavailableError: That is not allowed, or the manager does not start.
        """
        if not self.user:
            return
        name = _user_name()
        hint = f"run `sudo loginctl enable-linger {name}`, then this command again"
        if not (LINGERING / name).exists():
            done = _run(["loginctl", "--no-ask-password", "enable-linger", name])
            if done.returncode:
                what = f"a service of the user {name} would stop at logout, and lingering cannot be enabled"
                raise UnavailableError(what, why=" ".join(done.stderr.split()), hint=hint, code="service.no-linger")
        deadline = time.monotonic() + USER_MANAGER_S
        while (done := _run(["systemctl", "--user", "show", "--property=Version"])).returncode:
            if time.monotonic() > deadline:
                raise UnavailableError(
                    f"the service manager of the user {name} is not running",
                    why=" ".join(done.stderr.split()),
                    hint=f"run `sudo systemctl start user@{os.getuid()}`, then this command again",
                    code="service.no-linger",
                )
            time.sleep(0.2)


def _user_name() -> str:
    try:
        return pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return str(os.getuid())


def _run(command: list[str]) -> subprocess.CompletedProcess[str]:
    environment = dict(os.environ)
    if (runtime := Path(f"/run/user/{os.getuid()}")).is_dir():  # `su` and `sudo -u` leave it unset, or another user's
        environment["XDG_RUNTIME_DIR"] = str(runtime)
    try:
        return subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            env=environment,
            timeout=COMMAND_S,
            check=False,
        )
    except FileNotFoundError:
        return subprocess.CompletedProcess(command, 127, "", f"{command[0]} is not installed")
    except subprocess.TimeoutExpired as error:
        raise FailedError(f"`{' '.join(command)}` did not finish within {COMMAND_S:.0f} s") from error
