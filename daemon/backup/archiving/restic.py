"""Finds restic, and runs it on the repository of incremental backups. Secrets reach it through its environment."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from math import inf
from pathlib import Path
from typing import IO

from daemon.backup.archiving.locations import Directory
from daemon.base.child_env import child_env
from mesh.errors import DeadlineError, FailedError, FreecloudError
from scheduler.volumes.tools.worker.restic import FAILED_UPLOAD, Outcome
from storage.backends.base import FULL_MESSAGE

NEEDED = "incremental backups need restic 0.17.1 or later"
INSTALL = "install it from https://restic.net or with your package manager, in a folder on PATH"
POLL_S = 0.5
ERRORS_TAIL_BYTES = 64 * 1024
DESTINATION_FULL = "backup.destination-full"
FULL = ("no space left on device", "quota", "not enough space")


def find_restic(packages: Path, mirror: str, progress: Callable[[str], None], limit_s: float = inf) -> Path:
    """Return the machine's restic if it is recent, or else the one from conda-forge, which goes into `packages`."""
    if sys.platform != "linux":
        if (found := shutil.which("restic")) is None:
            raise FailedError(NEEDED, why="this machine has no restic", hint=INSTALL)
        return Path(found)
    import trio

    from daemon.apps.packages.channel import Channel
    from daemon.apps.packages.programs import Programs

    def report(text: str) -> None:
        with suppress(OSError):  # the installation reports that it cannot write there
            packages.parent.mkdir(parents=True, exist_ok=True)
        progress(text)

    async def find() -> Path | None:
        with trio.move_on_after(limit_s):
            return (await Programs(Channel(packages, mirror), lambda kind, text: progress(text))("restic", report)).path
        return None

    try:
        path = trio.run(find)
    except FreecloudError as error:
        raise FailedError(NEEDED, why=error.why, hint=INSTALL, code=error.stable_code) from error
    if path is None:
        raise DeadlineError(NEEDED, why=f"it was not installed within {limit_s:.0f} s")
    return path


def destination_full(what: str, why: str) -> FailedError:
    hint = (
        "free some space there, for example with `freecloud backup remove`; at a bucket's storage cap or quota, "
        "raise that first, because deleting also writes a little"
    )
    return FailedError(what, why=why, hint=hint, code=DESTINATION_FULL)


class Running:
    """One restic command. Its messages go to files, so that it never waits for a reader."""

    def __init__(self, process: subprocess.Popen[bytes], output: IO[bytes], errors: IO[bytes], what: str) -> None:
        self.process = process
        self._output, self._errors, self._what = output, errors, what

    def finish(self, watch: Callable[[], None] = lambda: None) -> list[str]:
        """Wait for the command to succeed, and return its output. `watch` can end the wait by raising."""
        while self.process.returncode is None:
            watch()
            if self.process.stdin is not None and self._has_failed_upload():
                self.process.terminate()
            with suppress(subprocess.TimeoutExpired):
                self.process.wait(POLL_S)
        if self.process.returncode:
            raise self._failure()
        self._output.seek(0)
        return [line.decode(errors="replace") for line in self._output]

    def _has_failed_upload(self) -> bool:
        descriptor = self._errors.fileno()  # restic shares its offset, which must not move
        start = max(0, os.fstat(descriptor).st_size - ERRORS_TAIL_BYTES)
        return bool(FAILED_UPLOAD.search(os.pread(descriptor, ERRORS_TAIL_BYTES, start)))

    def _failure(self) -> FreecloudError:
        self._errors.seek(0)
        outcome = Outcome(self._errors)
        outcome.status = self.process.returncode
        if any(text in outcome.cause.lower() for text in FULL) or FULL_MESSAGE.search(outcome.cause):
            return destination_full(self._what, outcome.cause)
        return FailedError(self._what, why=outcome.cause, code="backup.restic")


class Restic:
    def __init__(self, program: Path, repository: Directory, password: str) -> None:
        self._program, self._repository, self._password = program, repository, password

    def run(self, what: str, *arguments: str, watch: Callable[[], None] = lambda: None) -> list[str]:
        with self.start(what, *arguments) as running:
            return running.finish(watch)

    @contextmanager
    def start(self, what: str, *arguments: str, feeding: bool = False, reading: bool = False) -> Iterator[Running]:
        """Start a command, which is killed at the end of the block or of this process. `what` heads its error."""
        with ExitStack() as stack:
            output, errors = (stack.enter_context(tempfile.TemporaryFile()) for _ in range(2))
            options, variables = stack.enter_context(self._repository.for_restic())
            lifeline = os.pipe() if sys.platform == "linux" else ()
            for end in lifeline:
                stack.callback(os.close, end)
            try:
                process = subprocess.Popen(
                    [self._program, "--json", "--quiet", "--no-cache", *options, *arguments],
                    bufsize=0,
                    stdin=subprocess.PIPE if feeding else subprocess.DEVNULL,
                    stdout=subprocess.PIPE if reading else output,
                    stderr=errors,
                    env=self._environment() | variables,
                    pass_fds=lifeline[:1],
                    start_new_session=True,
                )
            except OSError as error:
                raise FailedError(what, why=f"cannot start {self._program}: {error.strerror}") from error
            stack.enter_context(process)
            stack.callback(process.kill)  # before its input is closed, which it would take for the end of a backup
            if lifeline:
                from query.channel.lifeline import kill_with

                kill_with(lifeline[0], process.pid)
            yield Running(process, output, errors, what)

    def _environment(self) -> dict[str, str]:
        inherited = {
            name: text for name, text in child_env(os.environ).items() if not name.startswith(("RESTIC_", "AWS_"))
        }
        return inherited | {"RESTIC_PASSWORD": self._password, "GOMAXPROCS": "2"}
