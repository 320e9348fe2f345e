"""Runs restic, and reads the causes of its failures. The repository's address is in the environment."""

from __future__ import annotations

import json
import re
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from scheduler.volumes.tools.worker.protocol import DISK, FAILED, WorkerError

EMPTY = "0" * 64
"""The id of the snapshot of a volume without files, which restic refuses to store. No repository holds it."""

OPTIONS = ("--insecure-no-password", "--json")
ERRORS_MAX = 1000
CAUSE_CHARACTERS_MAX = 500

INCOMPLETE = 3
"""The exit status of a backup that could not read some files."""

FAILED_UPLOAD = re.compile(rb"^Save\(<data/\w+>\) failed: ", re.MULTILINE)
"""The message with which restic gives up on a pack file, after which the command cannot succeed.

If that happens while a backup flushes its last packs, restic 0.18 waits for its ended uploaders until SIGTERM.
"""


class Outcome:
    """The result of one restic command.

    Args:
        errors: Its standard error.
        is_harmless: Recognizes the errors of single files that do not matter.
    """

    def __init__(self, errors: Iterable[bytes], is_harmless: Callable[[str], object] = lambda message: False) -> None:
        self.status = 0
        self.output: list[str] = []
        self.failed: dict[str, str] = {}  # the first errors of single files, by path
        self.ignored = 0
        self.last = ""
        fatal = failed_upload = ""
        for line in errors:
            text = line.decode(errors="replace").strip()
            message = parse(text)
            if message.get("message_type") != "error":
                self.last = str(message.get("message", text)).strip() or self.last
                fatal = self.last if self.last.startswith("Fatal:") else fatal
                if not failed_upload and FAILED_UPLOAD.match(line):
                    failed_upload = text
            elif is_harmless(cause := str(message["error"].get("message", ""))):
                self.ignored += 1
            elif len(self.failed) < ERRORS_MAX:
                self.failed.setdefault(str(message.get("item", "")), cause)
        self.last = failed_upload or fatal or self.last

    @property
    def cause(self) -> str:
        """The first error, without addresses or control characters."""
        item, cause = next(iter(self.failed.items()), ("", self.last))
        cause = cause if item.rpartition("/")[2] in cause else f"{item}: {cause}"
        cause = re.sub(r"(rest:)?https?://[^\s\"]*", "the repository", cause.replace("Fatal: ", ""))
        cause = "".join(each if each.isprintable() else " " for each in cause[:CAUSE_CHARACTERS_MAX])
        ended = f"killed by signal {-self.status}" if self.status < 0 else f"exit status {self.status}"
        return f"restic: {ended if self.status < 0 or not cause else cause}"

    def check(self) -> None:
        if self.status:
            raise WorkerError(self.cause, kind=DISK if "no space left on device" in self.cause else FAILED)


def parse(line: str) -> dict[str, Any]:
    """Return the JSON object in a line of restic's output, or an empty one if the line is plain text."""
    try:
        message = json.loads(line)
    except (ValueError, RecursionError):
        return {}
    return message if isinstance(message, dict) else {}


def _watched_errors(process: subprocess.Popen[bytes]) -> Iterator[bytes]:
    """Yield the lines of restic's standard error, and stop restic once an upload has failed."""
    for line in process.stderr or ():
        if FAILED_UPLOAD.match(line):
            process.terminate()
        yield line


class Restic:
    """The restic program."""

    def __init__(self, path: str) -> None:
        self._path = path

    def run(
        self, *arguments: str, cwd: str | None = None, is_harmless: Callable[[str], object] = lambda message: False
    ) -> Outcome:
        """Run a command. It takes a lock only if restic insists, because the node orders the jobs of an app."""
        lock = () if arguments[0] in ("forget", "prune", "repair") else ("--no-lock",)
        quiet = () if arguments[0] == "diff" else ("--quiet",)  # a quiet diff lists no files
        command = [self._path, *OPTIONS, *lock, *quiet, *arguments]
        with tempfile.TemporaryFile() as output:
            with subprocess.Popen(
                command, cwd=cwd, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.PIPE
            ) as process:
                outcome = Outcome(_watched_errors(process), is_harmless)
            outcome.status = process.returncode
            output.seek(0)
            outcome.output = [line.decode(errors="replace").strip() for line in output]
        return outcome

    def lines(self, *arguments: str) -> list[str]:
        """Run a command that must succeed, and return its output."""
        outcome = self.run(*arguments)
        outcome.check()
        return outcome.output
