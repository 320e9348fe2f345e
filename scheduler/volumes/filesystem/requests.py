"""Decodes the kernel's requests into operations, and encodes their results.

A request that has no handler here gets ENOSYS. The kernel then stops sending it, and handles `open`, `close`, locks,
`lseek` and `copy_file_range` by itself. Without CREATE it sends MKNOD, which needs no RELEASE afterwards.
"""

from __future__ import annotations

import errno
import mmap
from collections.abc import Callable
from functools import lru_cache
from stat import S_IFDIR, S_IFLNK, S_ISDIR, S_ISGID, S_ISUID
from time import time_ns

from scheduler.volumes.filesystem import wire
from scheduler.volumes.filesystem.files import NAME_BYTES_MAX, Attributes, Files, NewFile, Refusal
from scheduler.volumes.filesystem.owners import Owners
from scheduler.volumes.filesystem.space import BLOCK_BYTES, Space
from scheduler.volumes.filesystem.working_copy import WorkingCopy
from scheduler.volumes.store.changes import TIME_MAX, TIME_MIN, Inode
from scheduler.volumes.store.meta import Entry

WRITE_BYTES_MAX = 1 << 20
BACKGROUND_REQUESTS_MAX = 12
CACHE_SECONDS = 1 << 24
"""The kernel may keep names and attributes for months, because every change passes through it."""
OWNERS_CACHED = 64

FEATURES = (
    wire.BIG_WRITES
    | wire.DO_READDIRPLUS
    | wire.READDIRPLUS_AUTO
    | wire.PARALLEL_DIROPS
    | wire.MAX_PAGES
    | wire.CACHE_SYMLINKS
    | wire.EXPLICIT_INVAL_DATA
    | wire.HANDLE_KILLPRIV_V2
)
"""Without ASYNC_READ, because reads would then queue in the kernel behind parked pages from `mmap`."""

UNCOMMITTED_BYTES_MAX = 16 << 20
"""The kernel caches a sparse file's disk use, so that figure includes what may not be in the store yet."""

SECOND = 1_000_000_000
DOT_COOKIE, DOT_DOT_COOKIE, COOKIE_MAX = 1, 2, (1 << 63) - 1

_NO_ENTRY = wire.ENTRY_OUT.pack(0, CACHE_SECONDS, 0) + bytes(wire.ATTRIBUTES.size)
_ATTR_OUT = wire.ATTR_OUT.pack(CACHE_SECONDS)

type Handler = Callable[[int, memoryview], bytes | bytearray]
"""Takes the request's inode and body, and returns the body of the answer."""


class Requests:
    def __init__(
        self, files: Files, copy: WorkingCopy, space: Space, owners: Owners, invalidate: Callable[[int], None]
    ) -> None:
        """`invalidate` makes the kernel forget the attributes of an inode."""
        self._files = files
        self._copy = copy
        self._space = space
        self._owners = owners
        self._shown = lru_cache(OWNERS_CACHED)(owners.shown)
        self._stored = lru_cache(OWNERS_CACHED)(owners.stored)
        self._invalidate = invalidate
        self.caller = (0, 0)
        """The uid and gid of the current request, if it is a changing one."""
        self.reading: dict[int, Handler] = {
            wire.INIT: self._init,
            wire.LOOKUP: self._lookup,
            wire.GETATTR: self._getattr,
            wire.READLINK: self._readlink,
            wire.READ: self._read,
            wire.READDIR: self._readdir,
            wire.READDIRPLUS: self._readdirplus,
            wire.GETXATTR: self._getxattr,
            wire.LISTXATTR: self._listxattr,
            wire.STATFS: self._statfs,
            wire.FSYNC: self._fsync,
            wire.FSYNCDIR: self._fsync,
            wire.RELEASE: self._release,
        }
        self.changing: dict[int, Handler] = {
            wire.WRITE: self._write,
            wire.SETATTR: self._setattr,
            wire.FALLOCATE: self._fallocate,
            wire.MKNOD: self._mknod,
            wire.MKDIR: self._mkdir,
            wire.SYMLINK: self._symlink,
            wire.TMPFILE: self._tmpfile,
            wire.LINK: self._link,
            wire.UNLINK: self._remove,
            wire.RMDIR: self._remove,
            wire.RENAME: self._rename,
            wire.RENAME2: self._rename2,
            wire.SETXATTR: self._setxattr,
            wire.REMOVEXATTR: self._removexattr,
        }

    def _attributes(self, inode: Inode) -> bytes:
        number, mode, owner, group, links, size, device, accessed, modified, changed, _, _ = inode
        if S_ISDIR(mode):
            size = BLOCK_BYTES
        allocated = size
        if size > UNCOMMITTED_BYTES_MAX:
            allocated = min(size, self._copy.stored_bytes(number) + UNCOMMITTED_BYTES_MAX)
        sectors = (allocated + BLOCK_BYTES - 1) // BLOCK_BYTES * (BLOCK_BYTES // 512)
        uid, gid = self._shown(owner, group)
        return wire.ATTRIBUTES.pack(
            number, size, sectors,
            accessed // SECOND, modified // SECOND, changed // SECOND,
            accessed % SECOND, modified % SECOND, changed % SECOND,
            mode, links, uid, gid, device, BLOCK_BYTES,
        )  # fmt: skip

    def _entry(self, inode: Inode) -> bytes:
        """Encode an answer that gives the kernel a reference to the inode."""
        self._files.lookups.add(inode.number)
        return wire.ENTRY_OUT.pack(inode.number, CACHE_SECONDS, CACHE_SECONDS) + self._attributes(inode)

    def _new_file(self, mode: int, device: int = 0, target: bytes = b"") -> NewFile:
        owner, group = self._stored(*self.caller)
        return NewFile(mode, owner, group, device, target)

    # Requests without an answer.

    def forget(self, node: int, body: memoryview) -> None:
        self._files.forget(node, wire.NUMBER.unpack_from(body)[0])

    def forget_batch(self, body: memoryview) -> None:
        for node, lookups in wire.FORGET_ONE.iter_unpack(body[wire.COUNT.size :]):
            self._files.forget(node, lookups)

    # Requests that change nothing.

    def _init(self, _node: int, body: memoryview) -> bytes:
        major, minor, readahead, offered = wire.INIT_IN.unpack_from(body)
        if major != wire.MAJOR or minor < wire.MINOR_MIN:
            raise Refusal(errno.EPROTO)
        limits = (BACKGROUND_REQUESTS_MAX, BACKGROUND_REQUESTS_MAX, WRITE_BYTES_MAX)
        pages = WRITE_BYTES_MAX // mmap.PAGESIZE
        return wire.INIT_OUT.pack(major, min(minor, wire.MINOR), readahead, offered & FEATURES, *limits, 1, pages)

    def _lookup(self, node: int, body: memoryview) -> bytes:
        inode = self._files.lookup(node, body[:-1].tobytes())
        return _NO_ENTRY if inode is None else self._entry(inode)

    def _getattr(self, node: int, _body: memoryview) -> bytes:
        return _ATTR_OUT + self._attributes(self._copy.inode(node))

    def _readlink(self, node: int, _body: memoryview) -> bytes:
        return self._copy.inode(node).target

    def _read(self, node: int, body: memoryview) -> bytes | bytearray:
        offset, size = wire.READ_IN.unpack_from(body)
        return self._files.read(node, offset, size)

    def _readdir(self, node: int, body: memoryview) -> bytes:
        records = []
        for cookie, name, number, mode in self._listing(node, body, 0):
            records.append(_dirent(cookie, name, number, mode or self._copy.inode(number).mode))
        return b"".join(records)

    def _readdirplus(self, node: int, body: memoryview) -> bytes:
        entries = self._listing(node, body, len(_NO_ENTRY))
        inodes = [self._copy.inode(entry.inode) for entry in entries]  # may fail, so before any lookup is counted
        records = []
        for entry, inode in zip(entries, inodes, strict=True):
            records.append(_NO_ENTRY if entry.cookie <= DOT_DOT_COOKIE else self._entry(inode))
            records.append(_dirent(entry.cookie, entry.name, inode.number, inode.mode))
        return b"".join(records)

    def _listing(self, node: int, body: memoryview, extra_bytes: int) -> list[Entry]:
        """Return the entries that fit into the answer. The newest come first, so that a listing ends while it grows."""
        cookie, room = wire.READ_IN.unpack_from(body)
        entries = []
        if cookie < DOT_COOKIE:
            entries.append(Entry(DOT_COOKIE, b".", node, S_IFDIR))
        if cookie < DOT_DOT_COOKIE:
            entries.append(Entry(DOT_DOT_COOKIE, b"..", self._copy.inode(node).parent, S_IFDIR))
        before = cookie if cookie > DOT_DOT_COOKIE else COOKIE_MAX
        fixed_bytes = extra_bytes + wire.DIRENT.size
        entries += self._copy.meta.entries_before(node, before, room // (fixed_bytes + 8))
        for index, entry in enumerate(entries):
            room -= fixed_bytes + _padded_length(entry.name)
            if room < 0:
                return entries[:index]
        return entries

    def _getxattr(self, node: int, body: memoryview) -> bytes:
        return _sized(self._files.xattr(node, body[wire.COUNT.size : -1].tobytes()), body)

    def _listxattr(self, node: int, body: memoryview) -> bytes:
        return _sized(self._files.xattr_list(node), body)

    def _statfs(self, _node: int, _body: memoryview) -> bytes:
        disk, available = self._space.measure()
        blocks = (disk.f_blocks * disk.f_frsize, disk.f_bfree * disk.f_frsize, available)
        sizes = (BLOCK_BYTES, NAME_BYTES_MAX, BLOCK_BYTES)
        return wire.STATFS_OUT.pack(*(size // BLOCK_BYTES for size in blocks), disk.f_files, disk.f_favail, *sizes)

    def _fsync(self, node: int, _body: memoryview) -> bytes:
        self._files.sync(node)
        return b""

    def _release(self, _node: int, _body: memoryview) -> bytes:
        """Accept the end of a file that TMPFILE opened. FORGET follows it."""
        return b""

    # Requests that change the store.

    def _write(self, node: int, body: memoryview) -> bytes:
        offset, size, flags = wire.WRITE_IN.unpack_from(body)
        is_mapped = bool(flags & wire.WRITE_CACHE)
        self._files.write(node, offset, body[wire.WRITE_IN.size :].tobytes(), is_mapped=is_mapped)
        if is_mapped:
            self._invalidate(node)  # before Linux 5.16, the kernel would keep the old times
        elif flags & wire.WRITE_KILL_SUIDGID and self._copy.inode(node).mode & (S_ISUID | S_ISGID):
            self._files.set_attributes(node, Attributes(drops_privileges=True))
            self._invalidate(node)
        return wire.COUNT.pack(size)

    def _setattr(self, node: int, body: memoryview) -> bytes:
        valid, size, atime, mtime, atime_ns, mtime_ns, mode, uid, gid = wire.SETATTR_IN.unpack_from(body)
        # The kernel sets no field for chown(-1, -1), and before it modifies a set-user-ID file. Both clear that bit.
        wanted = Attributes(
            mode if valid & wire.FATTR_MODE else None,
            self._owners.stored_owner(uid) if valid & wire.FATTR_UID else None,
            self._owners.stored_group(gid) if valid & wire.FATTR_GID else None,
            size if valid & wire.FATTR_SIZE else None,
            _time(atime, atime_ns, valid & wire.FATTR_ATIME_NOW) if valid & wire.FATTR_ATIME else None,
            _time(mtime, mtime_ns, valid & wire.FATTR_MTIME_NOW) if valid & wire.FATTR_MTIME else None,
            drops_privileges=bool(valid & wire.FATTR_KILL_SUIDGID or not valid & wire.FATTR_FIELDS),
        )
        return _ATTR_OUT + self._attributes(self._files.set_attributes(node, wanted))

    def _fallocate(self, node: int, body: memoryview) -> bytes:
        offset, length, mode = wire.FALLOCATE_IN.unpack_from(body)
        if mode & ~wire.FALLOC_FL_KEEP_SIZE:
            raise Refusal(errno.EOPNOTSUPP)
        self._files.allocate(node, offset, length, keeps_size=bool(mode))
        return b""

    def _mknod(self, node: int, body: memoryview) -> bytes:
        mode, device = wire.MKNOD_IN.unpack_from(body)
        name = body[wire.MKNOD_IN.size : -1].tobytes()
        return self._entry(self._files.create(node, name, self._new_file(mode, device)))

    def _mkdir(self, node: int, body: memoryview) -> bytes:
        (mode,) = wire.MKDIR_IN.unpack_from(body)
        name = body[wire.MKDIR_IN.size : -1].tobytes()
        return self._entry(self._files.create(node, name, self._new_file(S_IFDIR | mode)))

    def _symlink(self, node: int, body: memoryview) -> bytes:
        name, target = _two_names(body)
        return self._entry(self._files.create(node, name, self._new_file(S_IFLNK | 0o777, target=target)))

    def _tmpfile(self, node: int, body: memoryview) -> bytes:
        (mode,) = wire.CREATE_IN.unpack_from(body)
        inode = self._files.create_unnamed(node, self._new_file(mode))
        return self._entry(inode) + wire.OPEN_OUT.pack(wire.FOPEN_KEEP_CACHE)

    def _link(self, node: int, body: memoryview) -> bytes:
        (number,) = wire.NUMBER.unpack_from(body)
        return self._entry(self._files.link(number, node, body[wire.NUMBER.size : -1].tobytes()))

    def _remove(self, node: int, body: memoryview) -> bytes:
        self._files.remove(node, body[:-1].tobytes())
        return b""

    def _rename(self, node: int, body: memoryview) -> bytes:
        (new_parent,) = wire.NUMBER.unpack_from(body)
        name, new_name = _two_names(body[wire.NUMBER.size :])
        self._files.rename(node, name, new_parent, new_name, may_replace=True)
        return b""

    def _rename2(self, node: int, body: memoryview) -> bytes:
        new_parent, flags = wire.RENAME2_IN.unpack_from(body)
        name, new_name = _two_names(body[wire.RENAME2_IN.size :])
        if flags == wire.RENAME_EXCHANGE:
            self._files.exchange(node, name, new_parent, new_name)
        elif flags == wire.RENAME_NOREPLACE:
            self._files.rename(node, name, new_parent, new_name, may_replace=False)
        else:
            raise Refusal(errno.EINVAL)
        return b""

    def _setxattr(self, node: int, body: memoryview) -> bytes:
        _, flags = wire.SETXATTR_IN.unpack_from(body)
        name, _, value = body[wire.SETXATTR_IN.size :].tobytes().partition(b"\0")
        self._files.set_xattr(node, name, value, flags)
        return b""

    def _removexattr(self, node: int, body: memoryview) -> bytes:
        self._files.remove_xattr(node, body[:-1].tobytes())
        return b""


def _two_names(body: memoryview) -> list[bytes]:
    return body[:-1].tobytes().split(b"\0")


def _padded_length(name: bytes) -> int:
    return (len(name) + 7) // 8 * 8


def _dirent(cookie: int, name: bytes, number: int, mode: int) -> bytes:
    return wire.DIRENT.pack(number, cookie, len(name), mode >> 12) + name.ljust(_padded_length(name), b"\0")


def _sized(value: bytes, body: memoryview) -> bytes:
    """Answer GETXATTR or LISTXATTR, which ask for the length by offering no room."""
    (room,) = wire.COUNT.unpack_from(body)
    if room == 0:
        return wire.COUNT.pack(len(value))
    if len(value) > room:
        raise Refusal(errno.ERANGE)
    return value


def _time(seconds: int, nanoseconds: int, is_now: int) -> int:
    return time_ns() if is_now else min(max(seconds * SECOND + nanoseconds, TIME_MIN), TIME_MAX)
