# Generated from daemon/apps/source/git/commit.py by `make docs`. Do not edit.
"""Finds the commit that a project is deployed from, and whether the work tree differs from it. Git is never run."""

from __future__ import annotations

import hashlib
import os
import re
import stat
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from dulwich.object_format import ObjectFormat
from dulwich.objects import ObjectID, Tree
from dulwich.refs import HEADREF, DiskRefsContainer, SymrefLoop

from freecloud._shared.git_objects import DAMAGE, format_of, read_object
from freecloud._shared.git_repository import (
    IndexEntry,
    Repository,
    configuration,
    is_true,
    parse_index,
    read,
    repository_around,
    tracked_paths,
)
from freecloud.errors import UsageError

SUBMODULE = 0o160000
TEXT_BYTES_MAX = 16 << 20
LINE_BYTES_MAX = 1000


class Checkout(NamedTuple):
    commit: str
    is_dirty: bool | None  # None if that cannot be determined


def checkout_of(project: Path, uploaded: Iterable[Path]) -> Checkout | None:
    """Return the commit of the repository that tracks a project, if there is one and it is readable.

    The tree is dirty if a tracked file is changed or staged, or if one of the `uploaded` files is not tracked.
    """
    project = project.resolve()
    try:
        if (repository := repository_around(project)) is None or (commit := _head(repository)) is None:
            return None
        settings = configuration(repository)
        tracked = {repository.top / os.fsdecode(path) for path in tracked_paths(repository, settings)}
    except UsageError:
        return None  # packing reports it where it matters
    if not any(path.is_relative_to(project) for path in tracked):
        return None
    if any(path not in tracked and tracked.isdisjoint(path.parents) for path in uploaded):
        return Checkout(commit, True)
    try:
        return Checkout(commit, _has_changes(repository, settings, commit))
    except DAMAGE:
        return Checkout(commit, None)


def describe_commit(project: Path, commit: str) -> dict[str, str]:
    """Return the `author` and `subject` of a commit, or nothing if it cannot be read."""
    try:
        repository = repository_around(project.resolve())
        content = repository and read_object(repository.common_dir / "objects", bytes.fromhex(commit))
    except (UsageError, *DAMAGE):
        return {}  # a release does not need them
    if not isinstance(content, bytes):
        return {}
    headers, _, message = content.partition(b"\n\n")
    author = re.search(rb"(?m)^author ([^<\n]*)", headers)
    lines = {"author": author[1] if author else b"", "subject": message.lstrip().partition(b"\n")[0]}
    return {name: line[:LINE_BYTES_MAX].decode(errors="replace").strip() for name, line in lines.items()}


def _head(repository: Repository) -> str | None:
    try:
        value = DiskRefsContainer(repository.common_dir, repository.git_dir).follow(HEADREF)[1] or b""
    except (SymrefLoop, StopIteration, *DAMAGE):  # dulwich raises StopIteration for an empty packed-refs
        return None
    return value.decode() if re.fullmatch(rb"[0-9a-f]{40}|[0-9a-f]{64}", value) else None


def _has_changes(repository: Repository, settings: dict[str, str], commit: str) -> bool | None:
    algorithm, index = "sha1" if len(commit) == 40 else "sha256", repository.git_dir / "index"
    entries, link = parse_index(read(index), len(commit) // 2)
    if any(link):
        return None  # a split index
    indexed_ns, has_modes = index.stat().st_mtime_ns, is_true(settings.get("core.filemode", "true"))
    if any(_is_changed(repository.top, entry, algorithm, indexed_ns, has_modes) for entry in entries):
        return True
    content = read_object(repository.common_dir / "objects", bytes.fromhex(commit))
    if content is None:
        return None
    tree = _tree_name([(entry.path.rstrip(b"/"), entry) for entry in entries], format_of(bytes.fromhex(commit)))
    return not content.startswith(b"tree " + tree)


def _is_changed(top: Path, entry: IndexEntry, algorithm: str, indexed_ns: int, has_modes: bool) -> bool:
    if entry.is_skipped or entry.mode == SUBMODULE:
        return False
    path = top / os.fsdecode(entry.path)
    if not os.path.lexists(path):
        return True
    now = path.lstat()
    if stat.S_ISLNK(now.st_mode):
        return _blob_name(os.fsencode(path.readlink()), algorithm) != entry.name
    if not stat.S_ISREG(now.st_mode) or (has_modes and (now.st_mode ^ entry.mode) & 0o100):
        return True
    if now.st_size & 0xFFFFFFFF == entry.size and now.st_mtime_ns == entry.modified_ns < indexed_ns:
        return False
    if now.st_size > TEXT_BYTES_MAX:
        with path.open("rb") as file:
            start = hashlib.new(algorithm, b"blob %d\0" % now.st_size, usedforsecurity=False)
            return hashlib.file_digest(file, lambda: start).digest() != entry.name
    content = path.read_bytes()
    return all(_blob_name(each, algorithm) != entry.name for each in (content, content.replace(b"\r\n", b"\n")))


def _tree_name(entries: list[tuple[bytes, IndexEntry]], kind: ObjectFormat) -> bytes:
    """Return the name of the tree that a commit of these entries would have. `commit_tree` fails with SHA-256."""
    children: dict[bytes, list[tuple[bytes, IndexEntry]]] = {}
    for path, entry in entries:
        first, _, rest = path.partition(b"/")
        children.setdefault(first, []).append((rest, entry))
    tree = Tree()
    for child, below in children.items():
        rest, entry = below[0]
        mode, name = (stat.S_IFDIR, _tree_name(below, kind)) if rest else (entry.mode, entry.name.hex().encode())
        tree.add(child, mode, ObjectID(name))
    return tree.get_id(kind)


def _blob_name(content: bytes, algorithm: str) -> bytes:
    return hashlib.new(algorithm, b"blob %d\0%s" % (len(content), content), usedforsecurity=False).digest()
