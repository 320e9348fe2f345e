"""The records of a backup, and the rules by which a feature saves and restores its own."""

from __future__ import annotations

import base64
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import field
from enum import Enum, auto
from typing import TYPE_CHECKING, Any

from daemon.web.validation import schema
from mesh.dataclass import dataclass

if TYPE_CHECKING:
    from daemon.backup.context import BackupContext

Fields = dict[str, Any]
Record = tuple[str, Fields]
"""A kind, and its fields."""

WARNING = "warning"
"""The kind of a record that the command shows, and does not store."""


class Stage(Enum):
    """The position of records in the archive, and so in a restore. Within a stage, the order of the features holds."""

    SETTINGS = auto()  # before the databases, whose grants name attached servers
    POSTGRES = auto()
    POSTGRES_APPS = auto()
    IMAGES = auto()
    SECRETS = auto()
    BEFORE_APPS = auto()
    APPS = auto()
    LATE_SECRETS = auto()
    AFTER_APPS = auto()
    LAST = auto()


@dataclass(frozen=True, slots=True)
class Step:
    """Restores one kind of record, and returns warnings for the user.

    It keeps what already exists, so that an interrupted restore can be repeated.
    """

    restore: Callable[[BackupContext, Fields], Awaitable[list[str]]]
    schema: dict[str, Any]


@dataclass(frozen=True, slots=True)
class BackupRules:
    """A feature's part in backups and restores.

    Args:
        read: Returns records from the cluster state without waiting, so that those of a section are of one instant.
        fetch: Returns the records for which it must wait. They follow the ones that were read for the same stage.
        steps: By the kind of record that each restores.
        contents: Names the things that a restore could overwrite, by kind. A mesh that has any refuses a restore.
    """

    read: Mapping[Stage, Callable[[BackupContext], Iterable[Record]]] = field(default_factory=dict)
    fetch: Mapping[Stage, Callable[[BackupContext], Awaitable[list[Record]]]] = field(default_factory=dict)
    steps: Mapping[str, Step] = field(default_factory=dict)
    contents: Callable[[BackupContext], Awaitable[dict[str, Iterable[str]]]] | None = None


def required(**properties: str) -> dict[str, Any]:
    """Make the schema of an object that must have all of these fields."""
    return schema(tuple(properties), **properties)


def omitted(name: str, why: str) -> Record:
    return WARNING, {"text": f"the secret {name} is not in the backup: {why}"}


def as_text(content: bytes) -> str:
    return base64.b64encode(content).decode()
