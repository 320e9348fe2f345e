"""Keeps a node's apps on their version of Python when an upgrade moves the daemon to another one. Blocks.

An app's code and its recorded packages may not work on a newer Python. The file `apps-python` of the state directory
therefore has the path of the interpreter that the apps use. `freecloud upgrade` writes it too.
"""

from __future__ import annotations

import logging
import os
from pathlib import Path

from daemon.config.home import Home, write_atomically
from mesh.errors import FreecloudError
from scheduler.agent.replica_files import read_built
from scheduler.runtimes.sandbox import Interpreter
from scheduler.runtimes.sandbox_probe import interpreters

logger = logging.getLogger(__name__)


def kept_python(home: Home) -> Interpreter | None:
    """Return the Python that the apps have used, if it is still installed and the daemon has another version."""
    path = _recorded(home) or _used_by_apps(home)
    if path is None:
        return None
    path = Path(os.path.realpath(path))
    if path.name == interpreters()[0].path.name:  # such as python3.14
        return None
    prefix = path.parent.parent  # apps can read this folder, so it must be the installation
    if not path.is_file() or not any(prefix.glob("lib*/python3*/os.py")):
        logger.warning("apps ran on %s, which is not an installed Python now; they are built again on another", path)
        return None
    return Interpreter(path, prefix)


def remember_python(home: Home, chosen: Interpreter, kept: Interpreter | None) -> None:
    """Record the apps' Python. A kept one that has failed in the sandbox is tried again at the next start."""
    if kept is not None and kept != chosen:
        logger.warning("apps ran on %s, which does not work in the sandbox; they now get %s", kept.path, chosen.path)
    path = (kept or chosen).path
    if path == _recorded(home):
        return
    try:
        write_atomically(home.apps_python, os.fsencode(path) + b"\n")
    except FreecloudError as error:  # a node with a full disk still starts
        logger.warning("cannot record the Python of the apps: %s", error)


def _recorded(home: Home) -> Path | None:
    try:
        text = os.fsdecode(home.apps_python.read_bytes()).strip()
    except FileNotFoundError:
        return None
    return Path(text) if text and "\0" not in text else None


def _used_by_apps(home: Home) -> Path | None:
    """Find the Python of an earlier version's replicas, or else that of its latest build."""
    for link in home.apps.glob("*/bin/python"):
        if link.is_symlink():
            return link.readlink()
    results = sorted(home.root.glob("builds/*/results/*"), key=lambda path: path.lstat().st_mtime, reverse=True)
    for built in map(read_built, results):
        if built is not None and built.venv and not built.packages:
            return Path(built.interpreter)
    return None
