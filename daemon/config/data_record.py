"""The two files that tie a state directory to its data directory. Everything here blocks.

The state directory has a record, and the data directory has a marker. Both hold the data directory's id, and a stamp
that changes whenever the node starts or stops, so a copy of either directory from another time does not match.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from enum import StrEnum
from pathlib import Path

from daemon.config.home import Home, write_atomically
from mesh.dataclass import dataclass
from mesh.errors import DamagedError

MARKER = "freecloud-data.json"

INCOMING, MOVED = "incoming", "moved"
"""Folders of the state directory: for the copy of a move back into it, and for the old copy after a move out of it."""


class Phase(StrEnum):
    """The progress of a move. The old copy is the valid one until `SWITCHING`, and the new one from then on."""

    NONE = "none"
    COPYING = "copying"  # beside the running node; only the owner resumes it
    FINISHING = "finishing"  # the next start copies the rest before it runs anything
    SWITCHING = "switching"  # the copy is checked, and the links are being replaced
    DELETING = "deleting"


@dataclass(frozen=True, slots=True)
class Marker:
    """The content of `MARKER`."""

    id: str
    home: str  # the state directory that last used it, for messages
    generation: int = 0
    token: str = ""
    in_use: str = ""  # while the node runs: the identities of the state directory and of this one


@dataclass(frozen=True, slots=True)
class Directory:
    """A directory that holds the data folders, or a copy of them."""

    path: str  # absolute, or `INCOMING` or `MOVED`
    id: str = ""
    generation: int = 0
    token: str = ""
    next_token: str = ""  # is being written to the marker

    @property
    def is_in_home(self) -> bool:
        return self.path in (INCOMING, MOVED)

    def matches(self, marker: Marker) -> bool:
        stamps = ((self.generation, self.token), (self.generation + 1, self.next_token))
        return marker.id == self.id and (marker.generation, marker.token) in stamps


@dataclass(frozen=True, slots=True)
class Record:
    """The content of `Home.data_record`."""

    current: Directory | None = None  # None: the data is in the state directory
    phase: Phase = Phase.NONE
    target: Directory | None = None  # before the switch
    old: Directory | None = None  # after it
    problem: str = ""  # why the move has stopped
    setting: str = ""  # the last value of `data_dir` that was carried out


def read_record(home: Home) -> Record:
    """Return the node's record. Raise DamagedError if it exists and cannot be read."""
    try:
        fields = json.loads(home.data_record.read_bytes())
        fields |= {name: Directory(**fields[name]) for name in ("current", "target", "old") if fields[name]}
        return Record(**fields | {"phase": Phase(fields["phase"])})
    except FileNotFoundError:
        return Record()
    except (OSError, ValueError, TypeError, KeyError) as error:
        hint = "restore it from a copy of the state directory; the node does not start without its data"
        raise DamagedError(f"cannot read {home.data_record}", why=str(error), hint=hint) from error


def write_record(home: Home, record: Record) -> None:
    write_atomically(home.data_record, json.dumps(asdict(record), indent=1).encode())


def read_marker(directory: Path) -> Marker | None:
    """Return a directory's marker, or None if it has none.

    Raises:
        DamagedError: The marker is not valid.
        OSError: It cannot be read.
    """
    try:
        return Marker(**json.loads((directory / MARKER).read_bytes()))
    except FileNotFoundError, NotADirectoryError:
        return None
    except (ValueError, TypeError) as error:
        hint = "restore it from a copy of the data directory, and run `freecloud disk move DIR --accept`"
        raise DamagedError(f"cannot read {directory / MARKER}", why=str(error), hint=hint) from error


def write_marker(directory: Path, marker: Marker) -> None:
    write_atomically(directory / MARKER, json.dumps(asdict(marker), indent=1).encode())


def shown_path(home: Home, directory: Directory | None) -> Path:
    """Return the path by which the owner knows a directory."""
    return home.root if directory is None or directory.is_in_home else Path(directory.path)
