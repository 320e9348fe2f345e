"""Walks the plain folders that a store is made from. It follows no link, and its memory does not grow with them."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from mesh.errors import RefusedError

DEPTH_MAX = 256
"""Each level takes two descriptors."""

_ACCESS_LISTS = ("system.posix_acl_access", "system.posix_acl_default", "system.nfs4_acl")
_MACHINE_ATTRIBUTES = ("system.", "security.selinux", "security.ima", "security.evm", "security.SMACK64", "btrfs.")


class Source(NamedTuple):
    """A file of any type. It is valid until the walk leaves its directory."""

    directory: int | None
    name: str
    """In the directory with that descriptor; without one, a path."""
    path: str
    """For messages."""
    depth: int
    facts: os.stat_result

    @classmethod
    def at(cls, path: os.PathLike[str] | str) -> Source:
        return cls(None, os.fspath(path), os.fspath(path), 0, os.lstat(path))

    def refusal(self, why: str) -> RefusedError:
        return RefusedError(f"cannot put {self.path!r} into a store", why=why)

    @contextmanager
    def opened(self) -> Iterator[int]:
        """Open a regular file or a directory, if possible without changing its access time."""
        flags = os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK
        try:
            try:
                descriptor = os.open(self.name, flags | os.O_NOATIME, dir_fd=self.directory)
            except PermissionError:
                descriptor = os.open(self.name, flags, dir_fd=self.directory)
        except PermissionError as error:
            raise self.refusal("its mode does not allow reading it") from error
        try:
            if not os.path.samestat(os.fstat(descriptor), self.facts):
                raise self.refusal("it was replaced meanwhile")
            yield descriptor
        finally:
            os.close(descriptor)

    def children(self) -> Iterator[Source]:
        if self.depth >= DEPTH_MAX:
            raise self.refusal(f"it is more than {DEPTH_MAX} folders deep")
        with self.opened() as descriptor, os.scandir(descriptor) as entries:
            for entry in entries:
                facts = entry.stat(follow_symlinks=False)
                yield Source(descriptor, entry.name, f"{self.path}/{entry.name}", self.depth + 1, facts)

    def target(self) -> bytes:
        if not stat.S_ISLNK(self.facts.st_mode):
            return b""
        return os.readlink(os.fsencode(self.name), dir_fd=self.directory)

    def xattrs(self) -> dict[bytes, bytes]:
        """Return the extended attributes, without those that belong to this machine, such as SELinux labels."""
        path = self.name if self.directory is None else f"/proc/self/fd/{self.directory}/{self.name}"
        try:
            names = os.listxattr(path, follow_symlinks=False)
        except OSError as error:
            if error.errno != errno.ENOTSUP:
                raise
            return {}
        if any(name in _ACCESS_LISTS for name in names):
            raise self.refusal("it has an access control list, which a replicated volume cannot have")
        kept = [name for name in names if not name.startswith(_MACHINE_ATTRIBUTES)]
        return {os.fsencode(name): os.getxattr(path, name, follow_symlinks=False) for name in kept}
