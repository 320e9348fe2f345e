"""Parsing of a Procfile: one `TYPE: COMMAND` per line, as Heroku and foreman read it."""

from __future__ import annotations

import re
from typing import NamedTuple

from daemon.apps.detection.project import mistake

PROCESSES_MAX = 50
COMMAND_BYTES_MAX = 8192
"""The manifest's limit for a command."""

_TYPE = re.compile(r"[a-z0-9_-]{1,30}")
_EXAMPLE = "for example, `web: gunicorn app:app`"


class Process(NamedTuple):
    """One entry of a Procfile: its command and its line number."""

    command: str
    line: int


def parse_procfile(text: str, path: str) -> dict[str, Process]:
    """Return the processes by type, in lower case.

    Raises:
        UsageError: The file has a mistake or no process. The message starts with `FILE:LINE:`.
    """
    processes: dict[str, Process] = {}
    lines = enumerate(text.split("\n"), 1)
    for number, line in lines:
        parts = [line.strip()]
        if not parts[0] or parts[0].startswith("#"):
            continue
        while parts[-1].endswith("\\"):
            parts[-1] = parts[-1][:-1]
            parts.append(next(lines, (0, ""))[1].rstrip())
        kind, command = _split("".join(parts), path, number)
        if kind in processes:
            cause = f"process type {kind} is already defined on line {processes[kind].line}"
            raise mistake(path, number, cause, "remove one of the two lines")
        if len(processes) == PROCESSES_MAX:
            raise mistake(path, number, f"the file has more than {PROCESSES_MAX} process types")
        processes[kind] = Process(command, number)
    if not processes:
        raise mistake(path, 1, "the file defines no process", _EXAMPLE)
    return processes


def _split(line: str, path: str, number: int) -> tuple[str, str]:
    if line[:1] in ("'", '"') and line[-1] == line[0]:  # `echo "web: ..." > Procfile` in cmd.exe keeps the quotes
        line = line[1:-1]
    kind, colon, command = (part.strip() for part in line.partition(":"))
    kind = kind.lower()
    if not colon or len(kind.split()) != 1:
        raise mistake(path, number, "expected TYPE: COMMAND", _EXAMPLE)
    if not _TYPE.fullmatch(kind):
        raise mistake(path, number, "invalid process type", "use up to 30 letters, digits, hyphens and underscores")
    if not command or command.startswith("#"):
        raise mistake(path, number, f"process type {kind} has no command", _EXAMPLE)
    if odd := next((char for char in command if not char.isprintable() and char != "\t"), None):
        cause = f"the command contains the invisible character U+{ord(odd):04X}"
        raise mistake(path, number, cause, "type the line again")
    if len(command.encode()) > COMMAND_BYTES_MAX:
        raise mistake(path, number, f"the command is longer than {COMMAND_BYTES_MAX} bytes", "move it into a script")
    return kind, command
