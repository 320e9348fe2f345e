"""Identifies the backup archives in a folder or S3 prefix by file name, because their content is encrypted."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace

from mesh.dataclass import dataclass
from mesh.errors import MissingError, UsageError

SUFFIX = ".fcbackup"
SCHEDULED = "-scheduled"
INCOMPLETE = ".incomplete"

_NAME = re.compile(rf"freecloud-(\w{{8}})-(\d{{4}})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z({SCHEDULED})?\{SUFFIX}", re.ASCII)


@dataclass(frozen=True, slots=True)
class Archive:
    name: str
    size_bytes: int
    mesh: str = ""  # the start of the mesh's id; this and the time are empty if the user chose the name
    created_at: str = ""
    is_scheduled: bool = False
    is_incomplete: bool = False

    def is_scheduled_by(self, mesh_id: str) -> bool:
        return self.is_scheduled and mesh_id.startswith(self.mesh)


def describe(name: str, size_bytes: int = 0) -> Archive:
    if (found := _NAME.fullmatch(name)) is None:
        return Archive(name, size_bytes)
    mesh, *time, scheduled = found.groups()
    return Archive(name, size_bytes, mesh, "{}-{}-{}T{}:{}:{}Z".format(*time), scheduled is not None)


def flag_of(name: str) -> str:
    """Name the file that flags an archive as incomplete. An upload gets its own name before that is known."""
    return f".{name}{INCOMPLETE}"


def unused_flags(files: Mapping[str, int], mesh_id: str) -> list[str]:
    """Name the flags of this mesh's scheduled archives that are gone or were never finished."""
    names = {each[1:].removesuffix(INCOMPLETE) for each in files} - set(files)
    return [flag_of(name) for name in names if flag_of(name) in files and describe(name).is_scheduled_by(mesh_id)]


def archives(files: Mapping[str, int]) -> list[Archive]:
    """Select the archives, oldest first."""
    found = [describe(name, size) for name, size in files.items() if name.endswith(SUFFIX) and name[0] != "."]
    found = [replace(each, is_incomplete=flag_of(each.name) in files) for each in found]
    return sorted(found, key=lambda each: (each.created_at, each.name))


def newest(found: Sequence[Archive], place: str) -> Archive:
    """Choose among the result of `archives`, or refuse if that would be a guess."""
    if not found:
        raise MissingError(f"no backup in {place}", why=f"no name there ends with {SUFFIX}")
    meshes = sorted({each.mesh for each in found if each.mesh})
    if len(meshes) == 1 or len(found) == 1:
        return found[-1]
    why = f"it has archives of the meshes {', '.join(meshes)}" if meshes else "the names of its archives have no time"
    hint = "name one of those that `freecloud backup list` shows"
    raise UsageError(f"cannot choose a backup in {place}", why=why, hint=hint, code="backup.ambiguous")


def expiring(found: Sequence[Archive], mesh_id: str, keep: int) -> list[str]:
    """Name the archives that the next complete backup would make expire."""
    coming = Archive("", 0)
    return expired([*found, coming], mesh_id, coming.name, keep)


def expired(found: Sequence[Archive], mesh_id: str, latest: str, keep: int) -> list[str]:
    """Name this mesh's scheduled archives that are neither among the newest `keep` nor the newest `keep` complete ones.

    `latest` counts as the newest even if the clock has gone back.
    """
    own = [each for each in found if each.is_scheduled_by(mesh_id) and each.name != latest]
    own.append(next((each for each in found if each.name == latest), Archive(latest, 0, is_incomplete=True)))
    kept = {*own[-keep:], *[each for each in own if not each.is_incomplete][-keep:]}
    return [each.name for each in own if each not in kept]
