"""Unpacks a tar stream into a directory, and packs a directory into one. Symbolic links are never followed."""

from __future__ import annotations

import errno
import io
import os
import stat
import tarfile
import zlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any

from scheduler.volumes.tools.worker import attributes, marks, tree
from scheduler.volumes.tools.worker.copying import write_at
from scheduler.volumes.tools.worker.protocol import USAGE, WorkerError, mebibytes, quoted
from scheduler.volumes.tools.worker.settling import sync_file_system

BLOCK_BYTES = 64 << 10
ENTRIES_MIN, BYTES_PER_ENTRY = 10_000, 1024
"""An archive may have one entry for each KiB of its limit, and at least 10,000."""

IDS = 65_536
"""The number of user and group ids in a container."""

_Metadata = tuple[int, int, int, float]
"""The uid, the gid, the mode and the mtime."""

EMPTY_READS_MAX = 8
"""To skip an entry, `tarfile` reads as many blocks as its header claims, even after the stream has ended."""

PADDING_BYTES_MAX = 64 << 20
OTHER_FORMATS = {b"PK\x03\x04": "a zip file", b"\x28\xb5\x2f\xfd": "compressed with zstd"}
FORMATS_HINT = "give a tar file, which may be compressed with gzip, bzip2 or xz"


def _refusal(why: str, hint: str = "") -> WorkerError:
    return WorkerError(why, hint=hint, kind=USAGE)


class _Input(io.RawIOBase):
    """A stream whose first block has been read to find its format."""

    def __init__(self, stream: IO[bytes]) -> None:
        self._stream = stream
        self.head = self._unread = stream.read(tarfile.BLOCKSIZE)

    def read(self, size: int = -1) -> bytes:
        taken, self._unread = self._unread[:size], self._unread[size:]
        return taken or self._stream.read(size)


class _Decompressed:
    """The tar data of a stream. It turns the errors of the decompressors into refusals."""

    def __init__(self, stream: IO[bytes]) -> None:
        raw: Any = _Input(stream)
        self.head, self._file = raw.head, raw
        self._empty_reads = 0
        self._errors: tuple[type[Exception], ...] = (OSError, zlib.error)
        if self.head[257:262] == b"ustar":  # the first name may begin like a compressed file
            return
        if self.head.startswith(b"\x1f\x8b"):
            import gzip

            self._file = gzip.GzipFile(fileobj=raw, mode="rb")
        elif self.head.startswith(b"BZh"):
            import bz2

            self._file = bz2.BZ2File(raw)
        elif self.head.startswith(b"\xfd7zXZ\0"):
            import lzma

            self._file, self._errors = lzma.LZMAFile(raw), (lzma.LZMAError,)  # noqa: SIM115

    def read(self, size: int) -> bytes:
        try:
            data = bytes(self._file.read(size))
        except EOFError:
            raise _refusal("the archive is truncated") from None
        except self._errors as error:
            raise _refusal(f"the archive is damaged: {error}") from None
        self._empty_reads += not data
        if self._empty_reads > EMPTY_READS_MAX:
            raise _refusal("the archive is truncated")
        return data


class _StrictHeader(tarfile.TarInfo):
    """Refuses a missing or invalid header, which `tarfile` takes for the end of the archive."""

    @classmethod
    def fromtarfile(cls, archive: tarfile.TarFile) -> Any:
        try:
            return super().fromtarfile(archive)
        except (IndexError, RecursionError):  # a cut-off map of a sparse file, or a long chain of extended headers
            raise _refusal(f"the archive is damaged at byte {archive.offset:,}") from None
        except tarfile.HeaderError as error:
            kind = type(error).__name__
            if kind == "EOFHeaderError":
                raise
            if archive.offset == 0:
                raise tarfile.ReadError(str(error)) from None
            state = "truncated" if kind in ("EmptyHeaderError", "TruncatedHeaderError") else "damaged"
            raise _refusal(f"the archive is {state} at byte {archive.offset:,}") from None


def unpack(stream: IO[bytes], into: str, bytes_max: int, ownership: Sequence[int] | None = None) -> tuple[bool, bool]:
    """Unpack and flush an archive. Return whether it has files, and whether it is marked as having exact owners.

    Args:
        ownership: Of the container's folder that the archive replaces. The files then get the archive's owners.
    """
    data: Any = _Decompressed(stream)
    try:
        archive: Any = tarfile.open(fileobj=data, mode="r|", tarinfo=_StrictHeader, bufsize=BLOCK_BYTES)  # noqa: SIM115
    except (tarfile.TarError, ValueError):
        other = OTHER_FORMATS.get(data.head[:4], "not a tar archive" if data.head else "empty")
        raise _refusal(f"the file is {other}", FORMATS_HINT) from None
    unpacker = _Unpacker(archive, into, bytes_max, ownership)
    try:
        while (member := archive.next()) is not None:
            archive.members.clear()
            with _about(member):
                unpacker.add(member)
    except (tarfile.TarError, ValueError) as error:
        raise _refusal(f"the archive is truncated or damaged: {error}") from None
    for _ in range(PADDING_BYTES_MAX // BLOCK_BYTES):  # reading to the end verifies the compressor's checksum
        rest = archive.fileobj.read(BLOCK_BYTES)
        if not rest or rest.strip(b"\0"):
            break
    if rest:
        raise _refusal("the file has more data after the end of the archive", "import one archive at a time")
    unpacker.finish()
    sync_file_system(into)
    return unpacker.has_entries, unpacker.is_exact


@contextmanager
def _about(member: tarfile.TarInfo) -> Iterator[None]:
    """Name the entry in an error."""
    try:
        yield
    except WorkerError as error:
        raise _refusal(f"entry {quoted(member.name)}: {error.why}", error.hint) from None
    except (ValueError, OverflowError) as error:
        raise _refusal(f"entry {quoted(member.name)}: invalid header: {error}") from None
    except OSError as error:
        if error.errno in (errno.ENAMETOOLONG, errno.EMLINK, errno.ENOENT):
            raise _refusal(f"entry {quoted(member.name)}: {error.strerror}") from None
        raise OSError(error.errno, error.strerror, member.name) from None


class _Unpacker:
    """Creates the entries of an archive. Only real directories lead to them, and no directory is ever replaced."""

    def __init__(self, archive: Any, into: str, bytes_max: int, ownership: Sequence[int] | None) -> None:
        self._archive, self._into, self._bytes_max = archive, Path(into), bytes_max
        self._directories: dict[tuple[str, ...], _Metadata | None] = {(): None}
        self._bytes = self._entries = 0
        self._ownership = ownership
        self._top: tarfile.TarInfo | None = None  # the unmarked entry of the folder itself
        self._top_owns_entries = False
        self.is_exact = False

    @property
    def has_entries(self) -> bool:
        return self._entries > 0

    def add(self, member: tarfile.TarInfo) -> None:
        if member.type == b"V":  # GNU tar's label
            return
        parts = _parts(member.name, "its name")
        self._make_directories(parts[:-1])
        if parts and self._top is not None and member.uid == self._top.uid:
            self._top_owns_entries = True
        path = self._into.joinpath(*parts)
        if member.isdir() or member.type == b"D":
            if parts not in self._directories:
                path.unlink(missing_ok=True)
                self._make_directories(parts)
            mark = member.pax_headers.get("comment")
            if parts:
                self._directories[parts] = _metadata(member)
                attributes.write(str(path), attributes.from_pax(member.pax_headers))
            elif self._ownership and mark in (marks.EXACT, marks.FOREIGN):
                self._ownership, self.is_exact = (member.uid, member.gid, member.mode), mark == marks.EXACT
            elif not self.is_exact:
                self._top = member
            return
        self._count_entry()
        if parts in self._directories:
            raise _refusal("an earlier entry made it a directory")
        if member.islnk():
            self._link(member, parts)
            return
        path.unlink(missing_ok=True)
        if member.issym():
            os.symlink(member.linkname, path)  # noqa: PTH211 - the text must stay exactly as it is
        elif member.isfifo():
            os.mkfifo(path, 0o600)
        elif member.isreg():
            self._write(member, path)
            attributes.write(str(path), attributes.from_pax(member.pax_headers))
        else:
            raise _refusal("it is a device" if member.isdev() else f"its type {member.type!r} is not supported")
        self._set_metadata(path, _metadata(member), is_link=member.issym())

    def finish(self) -> None:
        for parts, metadata in reversed(self._directories.items()):
            if metadata is not None:
                self._set_metadata(self._into.joinpath(*parts), metadata)
        if self._ownership:
            _set_ownership(self._into, *self._folder_ownership(self._ownership))

    def _folder_ownership(self, before: Sequence[int]) -> Sequence[int]:
        """Choose the folder's owner and mode: the archive's, unless the folder belongs to a user already.

        The folder's owner is later given all files if it has none, so such an owner is not taken from the archive.
        """
        if before[0] or self._top is None or not self.has_entries:
            return before
        return self._top.uid if self._top_owns_entries else 0, self._top.gid, self._top.mode | stat.S_IRWXU

    def _set_metadata(self, path: Path, metadata: _Metadata, *, is_link: bool = False) -> None:
        uid, gid, mode, mtime = metadata
        if self._ownership:
            _set_ownership(path, uid, gid, mode, is_link=is_link)
        elif not is_link:
            path.chmod(mode & 0o1777)
        os.utime(path, (mtime, mtime), follow_symlinks=False)

    def _count_entry(self) -> None:
        self._entries += 1
        if self._entries > (limit := max(ENTRIES_MIN, self._bytes_max // BYTES_PER_ENTRY)):
            raise _refusal(f"the archive has more than {limit:,} entries", "free disk space on the volume's node")

    def _make_directories(self, parts: tuple[str, ...]) -> None:
        if parts in self._directories:
            return
        for above in (parts[:length] for length in range(1, len(parts) + 1)):
            if above not in self._directories:
                path = self._into.joinpath(*above)
                try:
                    path.mkdir(0o755)
                except FileExistsError:
                    kind = "a symbolic link" if path.is_symlink() else "not a directory"
                    raise _refusal(f"{quoted('/'.join(above))} is {kind}") from None
                self._directories[above] = None
                self._count_entry()

    def _link(self, member: tarfile.TarInfo, parts: tuple[str, ...]) -> None:
        what = f"its hard link target {quoted(member.linkname)}"
        target = _parts(member.linkname, what)
        source, path = self._into.joinpath(*target), self._into.joinpath(*parts)
        if target in self._directories or target[:-1] not in self._directories or not os.path.lexists(source):
            raise _refusal(f"{what} is not an earlier file of the archive")
        if target != parts:  # tar stores a file that it was given twice as a link to itself
            path.unlink(missing_ok=True)
            os.link(source, path, follow_symlinks=False)

    def _write(self, member: tarfile.TarInfo, path: Path) -> None:
        ranges: Any = [(0, member.size)] if member.sparse is None else member.sparse
        if any(offset < 0 or length < 0 or offset + length > member.size for offset, length in ranges):
            raise ValueError("data outside the file")
        self._bytes += sum(length for _, length in ranges)
        if max(self._bytes, member.size) > self._bytes_max:
            why = f"the unpacked files are larger than the limit of {mebibytes(self._bytes_max)}"
            raise _refusal(why, "free disk space on the volume's node")
        with path.open("xb", buffering=0) as file:
            for start, length in ranges:
                for offset in range(start, start + length, BLOCK_BYTES):
                    wanted = min(BLOCK_BYTES, start + length - offset)
                    block = self._archive.fileobj.read(wanted)
                    if len(block) < wanted:
                        raise _refusal("the archive is truncated")
                    if block != bytes(wanted):
                        write_at(file.fileno(), memoryview(block), offset)
            file.truncate(member.size)


def _metadata(member: tarfile.TarInfo) -> _Metadata:
    return member.uid, member.gid, member.mode, member.mtime


def _set_ownership(path: Path, uid: int, gid: int, mode: int, *, is_link: bool = False) -> None:
    """Replace an id that no container has with root's, and then drop the set-id bits."""
    ids = [each if 0 <= each < IDS else 0 for each in (uid, gid)]
    tree.set_ownership(str(path), (*ids, mode & (0o7777 if ids == [uid, gid] else 0o1777)), is_link=is_link)


def _parts(name: str, what: str) -> tuple[str, ...]:
    parts = tuple(part for part in name.split("/") if part not in ("", "."))
    if name.startswith("/") or ".." in parts:
        problem = "is an absolute path" if name.startswith("/") else "contains '..'"
        raise _refusal(f"{what} {problem}", "create the archive with `tar -C FOLDER -cf FILE .`")
    return parts


def pack(folder: str, stream: IO[bytes], *, keeps_owners: bool = False, is_foreign: bool = False) -> None:
    """Write the contents of a directory as a tar stream."""
    first_names: dict[tuple[int, int], str] = {}
    # Not a `with` block: after an error the archive must lack its end marker.
    archive: Any = tarfile.open(fileobj=stream, mode="w|", bufsize=BLOCK_BYTES)  # noqa: SIM115
    archive.copybufsize = BLOCK_BYTES
    if keeps_owners:
        archive.addfile(marks.first_entry(*tree.ownership_of(folder), is_foreign=is_foreign))
    for path, entry in tree.walk(folder):
        if not entry.is_stored:
            continue
        member = tarfile.TarInfo(path)
        member.mode, member.mtime = stat.S_IMODE(entry.mode), entry.mtime_ns / 1e9
        if keeps_owners:
            member.uid, member.gid = entry.uid, entry.gid
        member.pax_headers = attributes.to_pax(attributes.read(f"{folder}/{path}"))
        if not entry.is_file:
            member.type = tarfile.DIRTYPE if entry.is_directory else tarfile.FIFOTYPE
            if stat.S_ISLNK(entry.mode):
                member.type, member.linkname = tarfile.SYMTYPE, os.readlink(f"{folder}/{path}")  # noqa: PTH115
            archive.addfile(member)
        elif entry.links > 1 and first_names.setdefault(entry.identity, path) != path:
            member.type, member.linkname = tarfile.LNKTYPE, first_names[entry.identity]
            archive.addfile(member)
        else:
            member.size = entry.size
            with tree.opened(folder, path, entry) as descriptor, open(descriptor, "rb", closefd=False) as file:
                try:
                    archive.addfile(member, file)
                except OSError as error:
                    raise OSError(error.errno, error.strerror or "the file shrank while it was read", path) from None
        archive.members.clear()
    archive.close()
    stream.flush()
