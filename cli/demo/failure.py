"""Keeps the logs of a failed demo, and shows the part that names the cause."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path

from cli import output
from daemon.base.escaping import one_line
from daemon.config.home import Home, daemon_pid

LINES_MAX = 25


def report(homes: Sequence[Path], killed: Sequence[Path]) -> None:
    """Print what went wrong on the nodes, and copy their logs to a new folder. Call this before stopping them.

    Args:
        killed: The nodes that the demo has killed on purpose.
    """
    started = [Home(home) for home in homes if Home(home).daemon_log.exists()]
    if not started:
        return
    try:
        _show_cause(started, [home for home in started if home.root not in killed and daemon_pid(home) is None])
        folder = Path(tempfile.mkdtemp(prefix="freecloud-demo-logs-"))
        for home in started:
            shutil.copyfile(home.daemon_log, folder / f"{home.root.name}.log")
            if home.logs.exists():
                shutil.copytree(home.logs, folder / f"{home.root.name}-apps")
    except OSError as error:
        output.warn(f"cannot keep the logs of the demo: {error}")
    else:
        output.note(f"the logs of the nodes and their apps are in {folder}", as_is=True)


def _show_cause(started: Sequence[Home], ended: Sequence[Home]) -> None:
    """Show the end of the log of a node that has stopped, or else of the first traceback in any log."""
    if ended:
        names = ", ".join(home.root.name for home in ended)
        quote(f"stopped unexpectedly: {names}. The log of {ended[0].root.name} ends:", _read(ended[0]))
        return
    for home in started:
        if traceback := _first_traceback(_read(home)):
            quote(f"the log of {home.root.name} has this traceback:", traceback)
            return


def _read(home: Home) -> list[str]:
    return home.daemon_log.read_text(errors="replace").splitlines()


def _first_traceback(lines: list[str]) -> list[str]:
    """Return the heading, the indented frames and the line that names the exception."""
    start = next((at for at, line in enumerate(lines) if line.startswith("Traceback")), len(lines))
    end = next((at for at in range(start + 1, len(lines)) if not lines[at].startswith(" ")), len(lines))
    return lines[start : end + 1]


def quote(heading: str, lines: Sequence[str]) -> None:
    """Print a heading and the last lines of a log or of a command's output."""
    output.note(heading)
    output.block("\n".join(f"  {one_line(line)}" for line in lines[-LINES_MAX:]))
