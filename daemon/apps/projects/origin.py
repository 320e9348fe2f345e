"""Records the project that an app is deployed from, so that another project does not replace it. No I/O.

The identity is a comment in each release's app.yaml. It differs from the comment of a detected app, whose stored
settings follow other rules. `daemon.apps.source.identity` computes it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from mesh.dataclass import dataclass
from mesh.errors import UsageError
from scheduler.manifest.manifest import DETECTED

FOLDER_ID = re.compile(r"[0-9a-f]{16}")
IDS_MAX = 32
_LISTS = ("ids", "stamps", "files")
_FOLDER = re.compile(rf"^# deployed from folder ({FOLDER_ID.pattern})\n", re.MULTILINE)
_IDENTITY = re.compile(r"^# project identity: ([0-9a-f]*);([0-9a-f ]*);([0-9a-f ]*);([0-9a-f ]*)\.\n", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Identity:
    """The evidence by which a node recognizes a project. Every value is a hash."""

    repository: str = ""  # of its git origin
    ids: tuple[str, ...] = ()  # of its place in that repository, of its path, or of its image
    stamps: tuple[str, ...] = ()  # of files on one disk, which a move of their folder keeps
    files: tuple[str, ...] = ()  # of a sample of its code

    def matches(self, other: Identity, *, accepts_copy: bool) -> bool:
        """Return whether both are one project.

        Args:
            accepts_copy: Another folder counts if most of its code is the same, unless it has another origin.
        """
        if set(self.stamps) & set(other.stamps):
            return True
        if self.repository and other.repository and self.repository != other.repository:
            return False
        if set(self.ids) & set(other.ids):
            return True
        common = set(self.files) & set(other.files)
        return accepts_copy and 2 * len(common) > min(len(self.files), len(other.files))

    def following(self, before: Identity | None) -> Identity:
        """Return the identity to record. The project's earlier folders stay valid, such as a laptop's after CI's."""
        if before is None or not self.matches(before, accepts_copy=True):
            return self
        return replace(
            self,
            repository=self.repository or before.repository,
            ids=tuple(dict.fromkeys((*self.ids, *before.ids)))[:IDS_MAX],
            stamps=tuple(dict.fromkeys((*self.stamps, *before.stamps)))[:IDS_MAX],
        )


def read_identity(request: Mapping[str, Any]) -> Identity | None:
    """Return the identity that a request gives, if any. Raises UsageError."""
    if (fields := request.get("identity")) is None:
        return None
    if unknown := fields.keys() - {"repository", *_LISTS}:
        why = f"valid fields: repository, {', '.join(_LISTS)}"
        raise UsageError(f"unknown field {min(unknown)[:40]!r} in 'identity'", why=why)
    repository = fields.get("repository") or ""
    if repository:
        read_ids([repository], "identity.repository")
    return Identity(repository, *(read_ids(fields.get(name) or [], f"identity.{name}") for name in _LISTS))


def read_ids(values: object, field: str) -> tuple[str, ...]:
    """Validate a field with a list of ids."""
    if not isinstance(values, list) or len(values) > IDS_MAX:
        raise UsageError(f"field {field!r} must be a list of at most {IDS_MAX} ids")
    if not all(isinstance(each, str) and FOLDER_ID.fullmatch(each) for each in values):
        raise UsageError(f"field {field!r} has an invalid value", why="an id has 16 lowercase hexadecimal digits")
    return tuple(values)


def identity_in(text: str) -> Identity | None:
    """Return the identity that an app.yaml records. Releases of 0.3.0 have a single id, or none."""
    identity = None
    if found := _IDENTITY.search(text):
        identity = Identity(found[1], *(tuple(found[number].split()) for number in (2, 3, 4)))
    for comment in (_FOLDER, DETECTED):
        if found := comment.search(text):
            identity = with_id(identity or Identity(), found[1])
    return identity


def with_id(identity: Identity, folder_id: str) -> Identity:
    if folder_id in identity.ids or not FOLDER_ID.fullmatch(folder_id):
        return identity
    return replace(identity, ids=(*identity.ids, folder_id))


def with_origin(text: str, identity: Identity | None, previous: str) -> str:
    """Record an identity in an app.yaml. Without one, keep that of the app's previous app.yaml."""
    before = identity_in(previous)
    if identity is not None:
        identity = identity.following(before)
    elif before is None or identity_in(text) is not None:
        return text
    else:
        identity = before
    lists = ";".join(" ".join(each) for each in (identity.ids, identity.stamps, identity.files))
    comments = f"# project identity: {identity.repository};{lists}.\n"
    if identity.ids:  # a node of 0.3.0 reads only this line
        comments += f"# deployed from folder {identity.ids[0]}\n"
    text = without_origin(text)
    if text.endswith("\n"):
        return text + comments
    return comments + text.removeprefix("\ufeff")  # a line break at the end could change the last value


def without_origin(text: str) -> str:
    return _FOLDER.sub("", _IDENTITY.sub("", text))
