"""Makes a store from plain folders by hard links. The folders stay as they are until a member opens the store."""

from __future__ import annotations

import errno
import os
import shutil
import stat
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from mesh.errors import ConflictError, FreecloudError
from mesh.loop.linux_calls import sync_file_system
from scheduler.volumes.store import checksums, tables
from scheduler.volumes.store.changes import OWNER_MAX, ROOT, TIME_MAX, TIME_MIN, Inode, SetName, SetXattr
from scheduler.volumes.store.checksums import CHUNK_BYTES
from scheduler.volumes.store.content import Content
from scheduler.volumes.store.data_files import DataFiles, chunks_with_data, path_of, sync_path
from scheduler.volumes.store.early_checksums import EarlyChecksums
from scheduler.volumes.store.failures import failure
from scheduler.volumes.store.frames import START
from scheduler.volumes.store.inspection import inspect
from scheduler.volumes.store.log_file import RING_BYTES, State
from scheduler.volumes.store.meta import Meta
from scheduler.volumes.store.source_tree import Source
from scheduler.volumes.store.store import DATA, LOG, META, Store, begin_creation, finish_creation

_CANNOT_LINK = (errno.EXDEV, errno.EPERM, errno.EMLINK, errno.ENOTSUP)
_DIRECTORY_BYTES = 4096
_LINKED = """
CREATE TABLE linked (identity TEXT PRIMARY KEY, number INTEGER UNIQUE, links_outside INTEGER) WITHOUT ROWID
"""
"""The source's files that have several names. The table exists only while the store is built."""


class _Ids(NamedTuple):
    first_id: int
    id_count: int
    first_group: int

    def portable(self, facts: os.stat_result) -> tuple[int, int]:
        uid, gid = facts.st_uid - self.first_id, facts.st_gid - self.first_group
        limit = min(self.id_count, OWNER_MAX + 1)
        return uid if 0 <= uid < limit else 0, gid if 0 <= gid < limit else 0


def main(store: str, group: str, first_id: str, count: str, first_group: str, *names_and_paths: str) -> None:
    """Run `link_into_store` in a child process. A failure is the last line on stderr."""
    entries = dict(zip(names_and_paths[::2], map(Path, names_and_paths[1::2]), strict=True))
    try:
        link_into_store(Path(store), group, entries, int(first_id), int(count), int(first_group))
    except FreecloudError as error:
        sys.exit(str(error))


def link_into_store(
    path: Path,
    group: str,
    entries: Mapping[str, Path],
    first_id: int,
    count: int,
    first_group: int,
    *,
    ring_bytes: int = RING_BYTES,
    early: Path | None = None,
    unshare: Callable[[], None] | None = None,
) -> None:
    """Build a store, compare it with its source, and flush it. It replaces an earlier attempt.

    The source must not be in use. It shares its files with the store, so once a member has opened the store, the source
    may only be deleted, without a change to a file's mode.

    Args:
        entries: The names in the store's root, and the folders or files that they stand for.
        first_id, count, first_group: The owners that become 0 to `count - 1`. All others become 0.
        early: The file of `early_checksums.write`.
        unshare: Removes names outside the source, whose files would otherwise be copied. It is called late, because
            that changes their ctimes.

    Raises:
        ConflictError: A store that has been used is at this path.
        RefusedError: A file cannot be in a store, or has changed meanwhile.
        DiskError: A file cannot be read or written.
    """
    ids = _Ids(first_id, count, first_group)
    try:
        sources = {os.fsencode(name): Source.at(each) for name, each in entries.items()}
        _remove_attempt(path, group)
        sources = {name: Source.at(source.path) for name, source in sources.items()}  # with fewer links now
        with (
            closing(begin_creation(path)) as meta,
            closing(DataFiles(path / DATA)) as files,
            closing(EarlyChecksums(early)) as known,
        ):
            _Builder(Content(files, meta), ids, known).add_root(sources, unshare)
            meta.commit(START)
        with closing(Meta(path / META)) as meta:
            for name, source in sources.items():
                _verify(meta, path / DATA, ids, Source.at(source.path), meta.lookup(ROOT, name))
        sync_file_system(path)
    except OSError as error:
        raise failure(f"cannot put {error.filename or 'a volume'!r} into the store {path}", error) from error
    finish_creation(path, State.new(group, ring_bytes)._replace(is_linked=True))


def _remove_attempt(path: Path, group: str) -> None:
    if Store.exists(path):
        found = inspect(path)
        if found.group != group or not found.is_linked:
            raise ConflictError(f"cannot create the store {path}", why="a store that has been used is there")
        (path / LOG).unlink()
        sync_path(path)
    if (path / DATA).exists():
        shutil.rmtree(path / DATA)


def _inode_of(source: Source, ids: _Ids, number: int, links: int, parent: int) -> Inode:
    facts = source.facts
    is_directory = stat.S_ISDIR(facts.st_mode)
    accessed, modified, changed = (
        min(max(each, TIME_MIN), TIME_MAX) for each in (facts.st_atime_ns, facts.st_mtime_ns, facts.st_ctime_ns)
    )
    uid, gid = ids.portable(facts)
    return Inode(
        number=number,
        mode=facts.st_mode,
        uid=uid,
        gid=gid,
        links=links,
        size=_DIRECTORY_BYTES if is_directory else facts.st_size,
        device=facts.st_rdev,
        accessed=accessed,
        modified=modified,
        changed=changed,
        parent=parent if is_directory else 0,
        target=source.target(),
    )


class _Builder:
    def __init__(self, content: Content, ids: _Ids, early: EarlyChecksums) -> None:
        self._content = content
        self._early = early
        self._meta = content.meta
        self._ids = ids

    def add_root(self, sources: Mapping[bytes, Source], unshare: Callable[[], None] | None) -> None:
        self._meta.query(_LINKED)
        for name, source in sources.items():
            self._add(source, ROOT, name)
        if unshare is not None:
            unshare()
        self._copy_shared_files()
        self._meta.query("DROP TABLE linked")
        links = 2 + sum(stat.S_ISDIR(source.facts.st_mode) for source in sources.values())
        now = time.time_ns()
        self._meta.apply(Inode(ROOT, stat.S_IFDIR | 0o700, 0, 0, links, _DIRECTORY_BYTES, 0, now, now, now, ROOT))

    def _add(self, source: Source, parent: int, name: bytes) -> None:
        facts, meta = source.facts, self._meta
        has_other_names = facts.st_nlink > 1 and not stat.S_ISDIR(facts.st_mode)
        identity = f"{facts.st_dev}:{facts.st_ino}"
        if has_other_names and (rows := meta.query("SELECT number FROM linked WHERE identity = ?", (identity,))):
            known = meta.inode(rows[0][0])
            assert known is not None
            meta.apply(known._replace(links=known.links + 1))
            meta.apply(SetName(parent, name, known.number))
            meta.query("UPDATE linked SET links_outside = links_outside - 1 WHERE identity = ?", (identity,))
            return
        number, links = meta.allocate_inode(), 1
        meta.apply(SetName(parent, name, number))
        if has_other_names:
            meta.query("INSERT INTO linked VALUES (?, ?, ?)", (identity, number, facts.st_nlink - 1))
        if stat.S_ISDIR(facts.st_mode):
            links = 2
            for child in source.children():
                self._add(child, number, os.fsencode(child.name))
                links += stat.S_ISDIR(child.facts.st_mode)
        elif stat.S_ISREG(facts.st_mode) and facts.st_size:
            self._add_content(source, number)
        meta.apply(_inode_of(source, self._ids, number, links, parent))
        for key, value in source.xattrs().items():
            meta.apply(SetXattr(number, key, value))

    def _add_content(self, source: Source, number: int) -> None:
        with source.opened() as descriptor:
            is_linked = self._link(source, Path(path_of(self._content.files.folder, number)))
            if is_linked and self._add_early_checksums(source, number):
                return
            for chunk, data in _chunks(descriptor):
                self._meta.put(tables.CHUNKS, (number, chunk, checksums.of_chunk(data), 0))
                if not is_linked:
                    self._content.replace_chunk(number, chunk, data)

    def _add_early_checksums(self, source: Source, number: int) -> bool:
        has_any = False
        for chunk, known in self._early.of(source.facts):
            self._meta.put(tables.CHUNKS, (number, chunk, known, 0))
            has_any = True
        return has_any

    def _link(self, source: Source, data_file: Path) -> bool:
        data_file.parent.mkdir(0o700, exist_ok=True)
        try:
            os.link(source.name, data_file, src_dir_fd=source.directory, follow_symlinks=False)
        except OSError as error:
            if error.errno not in _CANNOT_LINK:
                raise
            return False
        if not os.path.samestat(data_file.lstat(), source.facts):
            raise source.refusal("it was replaced meanwhile")
        return True

    def _copy_shared_files(self) -> None:
        """Replace the links to files that also have a name outside the source, through which they could change."""
        files = self._content.files
        statement = "SELECT number FROM linked WHERE number > ? AND links_outside > 0 ORDER BY number LIMIT 1"
        number = 0
        while rows := self._meta.query(statement, (number,)):
            ((number,),) = rows
            inode, data_file = self._meta.inode(number), path_of(files.folder, number)
            assert inode is not None
            if os.path.lexists(data_file) and os.lstat(data_file).st_nlink > inode.links + 1:
                with Source.at(data_file).opened() as descriptor:
                    files.remove(number)
                    for chunk, data in _chunks(descriptor):
                        self._content.replace_chunk(number, chunk, data)


def _chunks(descriptor: int) -> Iterator[tuple[int, bytes]]:
    for chunk in chunks_with_data(descriptor):
        yield chunk, os.pread(descriptor, CHUNK_BYTES, chunk * CHUNK_BYTES)


def _verify(meta: Meta, data_folder: Path, ids: _Ids, source: Source, number: int | None) -> None:
    """Compare a file or a tree with what the closed and reopened store has."""
    stored = None if number is None else meta.inode(number)
    if stored is None:
        raise source.refusal("it was created meanwhile")
    found = _inode_of(source, ids, stored.number, stored.links, stored.parent)
    xattrs = {name: meta.xattr(stored.number, name) for name in meta.xattr_names(stored.number)}
    if found._replace(accessed=stored.accessed, changed=stored.changed) != stored or xattrs != source.xattrs():
        raise source.refusal("it has changed meanwhile")
    if stat.S_ISDIR(stored.mode):
        count = 0
        for child in source.children():
            _verify(meta, data_folder, ids, child, meta.lookup(stored.number, os.fsencode(child.name)))
            count += 1
        if meta.query("SELECT count(*) FROM names WHERE parent = ?", (stored.number,)) != [(count,)]:
            raise source.refusal("a file in it was deleted meanwhile")
    elif stat.S_ISREG(stored.mode) and stored.size and not _is_same(source, path_of(data_folder, stored.number)):
        raise source.refusal("its copy differs from it")


def _is_same(source: Source, data_file: str) -> bool:
    copy = Source.at(data_file) if os.path.lexists(data_file) else None
    if copy is not None and os.path.samestat(copy.facts, source.facts):
        return True
    with source.opened() as original:
        if copy is None:
            return not any(data.strip(b"\0") for _, data in _chunks(original))
        with copy.opened() as copied:
            return _is_in(original, copied) and _is_in(copied, original)


def _is_in(one: int, other: int) -> bool:
    """Check that all data of one file is also in the other, where an end counts as zeros."""
    return all(
        data.ljust(CHUNK_BYTES, b"\0") == os.pread(other, CHUNK_BYTES, chunk * CHUNK_BYTES).ljust(CHUNK_BYTES, b"\0")
        for chunk, data in _chunks(one)
    )
