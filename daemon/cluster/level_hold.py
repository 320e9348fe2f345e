"""The hold that `freecloud upgrade` puts on a node's feature level, so that the node can return to its old version.

A held node reports its previous version's level. The mesh's level therefore stays there, and with it every format that
the node sends or stores. The command writes the file before it starts the new version, and deletes it at the end.
"""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from daemon.version import FEATURE_LEVEL

if TYPE_CHECKING:
    from daemon.documents.nodes import LevelHold
    from daemon.documents.status import Status

FILE_NAME = "upgrade-hold.json"
POLL_S = 1.0


def read_hold(home: Path | str) -> LevelHold | None:
    """Return the hold on this installation. It does not bind one that the owner has installed by hand since."""
    try:
        stored = json.loads(Path(home, FILE_NAME).read_bytes())
        if os.path.realpath(sys.prefix) not in map(os.path.realpath, stored["prefixes"]):
            return None
        return {
            "feature_level": min(int(stored["feature_level"]), FEATURE_LEVEL),
            "previous_version": str(stored["previous_version"]),
            "machine": str(stored["machine"]),
            "repeat": str(stored["repeat"]),
            "undo": str(stored["undo"]),
        }
    except FileNotFoundError, ValueError, LookupError, TypeError, OverflowError, RecursionError:
        return None  # the command replaces the file atomically


def forget_foreign_hold(home: Path) -> None:
    """Delete the hold of another installation. The level may now rise, so `freecloud upgrade` must not roll back."""
    if read_hold(home) is None and (home / FILE_NAME).exists():
        (home / FILE_NAME).unlink()


def advertised_level(home: Path | str) -> int:
    """Return the feature level that this node reports to the mesh."""
    return FEATURE_LEVEL if (hold := read_hold(home)) is None else hold["feature_level"]


def add_hold(status: Status, home: Path | str) -> None:
    """Show the hold in a node's status, with the commands that end it."""
    if (hold := read_hold(home)) is None:
        return
    status["hold"], status["node"]["feature_level"] = hold, hold["feature_level"]
    status["warnings"].append(
        f"an upgrade is unfinished, so this node keeps its previous version's data formats; unless it is still "
        f"running, finish it on {hold['machine']} with `{hold['repeat']}`, or return to {hold['previous_version']} "
        f"with `{hold['undo']}`"
    )


async def wait_released(home: Path | str) -> None:
    while read_hold(home) is not None:  # noqa: ASYNC110 (another process deletes the file)
        await trio.sleep(POLL_S)
