"""Finds, stops and restarts a daemon that was started outside systemd."""

from __future__ import annotations

import os
import signal
import subprocess
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from daemon.config.home import Home, daemon_pid
from daemon.local.app_processes import process_words, stop_shims, wait_until
from mesh.errors import FailedError

DAEMON_STOP_S = 30.0


@dataclass(frozen=True, slots=True)
class Daemon:
    """A running daemon, and how it was started."""

    pid: int
    command: list[str]
    environment: dict[str, str]
    directory: Path

    @classmethod
    def find(cls, home: Home) -> Daemon | None:
        pid = daemon_pid(home)
        if pid is None:
            return None
        command = process_words(pid, "cmdline")
        if "daemon" not in command:
            why = f"its pid {pid} is not a daemon here, so it probably runs in a container"
            raise FailedError(f"cannot take over the daemon in {home.root}", why=why, hint="stop it first")
        environment = dict(word.partition("=")[::2] for word in process_words(pid, "environ"))
        return cls(pid, command, environment, Path(f"/proc/{pid}/cwd").resolve())

    def flags(self) -> dict[str, str]:
        return dict(word[2:].partition("=")[::2] for word in self.command if word.startswith("--"))

    def stop(self, home: Home) -> None:
        """Stop the daemon alone. Its apps keep running for the next one."""
        with suppress(ProcessLookupError):
            os.kill(self.pid, signal.SIGTERM)
        if not wait_until(lambda: daemon_pid(home) != self.pid, DAEMON_STOP_S):
            raise FailedError(f"the running daemon (pid {self.pid}) did not stop within {DAEMON_STOP_S:.0f} s")

    def start_again(self, home: Home) -> None:
        """Start it in the background with the same settings. The pipes that its starter passed are gone."""
        with open(home.daemon_log, "ab", opener=lambda path, flags: os.open(path, flags, 0o600)) as log:
            subprocess.Popen(
                [word for word in self.command if not word.partition("=")[0].endswith("-descriptor")],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.directory if self.directory.is_dir() else "/",
                env=self.environment,
                start_new_session=True,
            )


def stop_apps(home: Home) -> bool:
    """Send SIGTERM to the apps of a stopped daemon, stop its Caddy, and return whether the apps all ended."""

    def stop_front() -> None:
        if home.front_socket.exists():
            from daemon.edge.front.control import stop_shim

            stop_shim(home)

    return stop_shims(home, stop_front)
