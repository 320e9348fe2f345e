"""Works out how a machine's `freecloud` commands and its systemd unit must change to run another installation."""

from __future__ import annotations

import os
import re
import shlex
import shutil
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from cli.ssh.remote.daemons import systemctl
from cli.ssh.remote.node import write_private

HEADER = "#!/bin/sh\n# Written by `freecloud"
UPGRADED = f"{HEADER} upgrade`.\n"
SCRIPT_BYTES_MAX = 8192

_PYTHON = re.compile(r'^(Exec\w+=[-:+!]*)(?:"(?:\\.|[^"\\])*"|\S+)(?= (?:-P )?-m cli\.)', re.MULTILINE)
_SEARCH_PATH = re.compile(r'^Environment=("?PYTHONPATH=.*)\n', re.MULTILINE)

Edits = dict[str, tuple[str, str]]
"""The old and the new text of each file by its path. An empty text stands for a missing file."""


def launcher(python: str, previous: str = "") -> str:
    """Return a script that runs freecloud with this Python. It keeps a previous launcher's default state directory."""
    kept = [line for line in previous.splitlines(keepends=True) if "export FREECLOUD_HOME=" in line]
    return f'{UPGRADED}{"".join(kept)}exec {shlex.quote(python)} -P -m cli.main "$@"\n'


def command_edits(known: Iterable[str], link: Path, python: str, releases: Path) -> tuple[Edits, list[str]]:
    """Return the edits that make the owner's commands run this Python, and notices about those that cannot.

    The scripts themselves are replaced, because pipx, a shell, cron or a unit may each reach them by another link.
    """
    edits: Edits = {}
    notices = []
    for path in dict.fromkeys(Path(each).resolve() for each in (*known, link, shutil.which("freecloud") or link)):
        if not (text := _entry_script(path)) or path.is_relative_to(releases.resolve()):
            continue
        if os.access(path.parent, os.W_OK):
            edits[str(path)] = text, launcher(python, text)
        else:
            notices.append(f"{path} still runs the old version, because this user cannot change it")
    if not edits and not os.path.lexists(link):
        edits[str(link)] = "", launcher(python)
        notices.append(f"the command of the new version is {link}")
    elif not edits:
        notices.append(f"the command of the new version is {Path(python).with_name('freecloud')}")
    return edits, notices


def unit_edits(unit: Mapping[str, Any], python: str) -> Edits:
    """Return the edits of a unit and its drop-ins. Only the interpreter changes, so all settings stay."""
    escaped = python.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    word = python if re.fullmatch(r"[\w@+=:,./-]+", python, re.ASCII) else f'"{escaped}"'
    paths = [systemctl(unit, "show", "--value", "--property=FragmentPath")]
    paths += shlex.split(systemctl(unit, "show", "--value", "--property=DropInPaths"))
    edits: Edits = {}
    for path in (Path(each).resolve() for each in paths if each):
        old = path.read_text(errors="surrogateescape")
        new = _SEARCH_PATH.sub(_without_checkout, _PYTHON.sub(lambda found: found[1] + word, old))
        if new != old:
            edits[str(path)] = old, new
    return edits


def without_checkouts(environment: Mapping[str, str]) -> dict[str, str]:
    """Remove the entries of PYTHONPATH that would hide the new installation."""
    others = {name: value for name, value in environment.items() if name != "PYTHONPATH"}
    entries = environment.get("PYTHONPATH", "").split(":")
    kept = [entry for entry in entries if entry and not Path(entry, "daemon/version.py").exists()]
    return others | ({"PYTHONPATH": ":".join(kept)} if kept else {})


def _without_checkout(found: re.Match[str]) -> str:
    variables = dict(word.partition("=")[::2] for word in shlex.split(found[1].replace("%%", "%")))
    if (kept := without_checkouts(variables)) == variables:
        return found[0]
    words = (f"{name}={value}".replace("\\", "\\\\").replace('"', '\\"') for name, value in kept.items())
    return "".join(f'Environment="{word}"\n'.replace("%", "%%") for word in words)


def apply(edits: Edits) -> None:
    for path, (_, new) in edits.items():
        _replace(Path(path), new)


def revert(edits: Edits) -> None:
    """Restore the files, except those that the owner has changed since."""
    for path, (old, new) in edits.items():
        with suppress(FileNotFoundError):
            if Path(path).read_text(errors="surrogateescape") == new:
                _replace(Path(path), old)


def _replace(path: Path, text: str) -> None:
    if not text:
        path.unlink(missing_ok=True)
        return
    path.parent.mkdir(parents=True, exist_ok=True)
    write_private(path, text.encode(errors="surrogateescape"), path.stat().st_mode & 0o777 if path.exists() else 0o755)


def _entry_script(path: Path) -> str:
    """Return the text of a script that pip, pipx, uv or freecloud wrote to run the CLI, or ""."""
    with suppress(OSError, UnicodeError):
        if path.is_file() and path.stat().st_size < SCRIPT_BYTES_MAX:
            text = path.read_text("utf-8")
            if text.startswith(HEADER) or "from cli.main import main" in text:
                return text
    return ""
