"""Content-addressed storage of bundles (app source archives), verified on every read.

A bundle is one file, named after the archive's BLAKE3 hash and encrypted with the node's own key in 64 KiB AES-GCM
chunks. The nonce is the chunk's number and the AAD marks the last chunk, so modification, reordering and truncation are
detected.
"""

from __future__ import annotations

import os
import secrets
import tempfile
import traceback
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

import trio
from blake3 import blake3

from consensus.log.disk import disk_failure
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ExhaustedError, FreecloudError, MissingError, UsageError
from mesh.security import aes
from scheduler.bundles.archive import LIMITS, Limits, digests, extract, inspect, skim

BUNDLE_BYTES_MAX = 256 * 1024 * 1024
PIECE_BYTES = 64 * 1024
NAME_HEX = 64
SHORT_HEX = 16
SALT_BYTES = 16
KEPT_S_MIN = 600.0
TAG_BYTES = 16
SUFFIX = ".bundle"

INSPECTIONS_MAX = 2
"""At a time. Each may take seconds and some 30 MB, and a thread of those that replicas and files need as well."""


@dataclass(frozen=True, slots=True)
class StoredBundle:
    """The hash and size of a source archive that is durably stored on this node."""

    bundle: str
    size_bytes: int


class BundleStore:
    """Stores bundles (app source archives) on this node's disk, encrypted and named by their hash.

    Args:
        folder: A directory used only for bundles.
        key: The node's 32-byte key for encrypting bundles at rest.
        on_new: Called after a bundle is stored, so that the node can announce it immediately.
        bytes_max: The maximum compressed size of a bundle.
        unpacked: The limits on a bundle's extracted content.
    """

    def __init__(
        self,
        folder: Path,
        key: bytes,
        on_new: Callable[[], None] = lambda: None,
        *,
        bytes_max: int = BUNDLE_BYTES_MAX,
        unpacked: Limits = LIMITS,
    ) -> None:
        self._bytes_max = bytes_max
        self._unpacked = unpacked
        self._inspections = trio.CapacityLimiter(INSPECTIONS_MAX)
        self._folder = folder
        self._on_new = on_new
        self._key = key
        self._names: set[str] = set()
        self._since: dict[str, float] = {}  # when each came, or was found at the start
        self._held: list[str] = []

    async def open_store(self) -> None:
        """Look at what is there, and throw away what an interrupted write left."""

        def look() -> set[str]:
            self._folder.mkdir(mode=0o700, exist_ok=True)
            for path in self._folder.glob("*.part"):
                path.unlink(missing_ok=True)
            return {path.name.removesuffix(SUFFIX) for path in self._folder.glob(f"*{SUFFIX}")}

        self._names = await trio.to_thread.run_sync(look)
        self._since = dict.fromkeys(self._names, trio.current_time())

    def check_size(self, size_bytes: int) -> None:
        """Raises ExhaustedError if a source of this size is not kept."""
        if size_bytes > self._bytes_max:
            raise ExhaustedError(f"the source is larger than {self._bytes_max >> 20} MiB", code="limit.bundle")

    def has(self, bundle: str) -> bool:
        return bundle in self._names

    def size_of(self, bundle: str) -> int:
        """Bytes of the archive, as near as its sealed file tells: a few per 64 KiB more."""
        return self._path(bundle).stat().st_size

    def list(self) -> tuple[str, ...]:
        """The names of all bundles here."""
        return tuple(sorted(self._names))

    async def put(self, content: AsyncIterable[bytes], expected: str | None = None) -> StoredBundle:
        """Store a stream under the hash of its bytes; durable when this returns.

        Args:
            content: The archive.
            expected: The name that it has to have, when another node says so.

        Raises:
            ExhaustedError: More than `bytes_max`, or the disk is full: nothing of it is left here then.
            DiskError: The disk failed.
            DamagedError: The bytes are not what their name says.
        """
        path = self._folder / f"{secrets.token_hex(8)}.part"
        try:
            stored = await self._write(path, content, expected)
        except OSError as error:
            raise disk_failure(error, "store the app source in", str(self._folder)) from error
        finally:
            path.unlink(missing_ok=True)
        self._names.add(stored.bundle)
        self._since[stored.bundle] = trio.current_time()
        self._on_new()
        return stored

    async def _write(self, path: Path, content: AsyncIterable[bytes], expected: str | None) -> StoredBundle:
        """Seal the stream into the file, and give it its name once all of it is there."""
        file = await trio.to_thread.run_sync(lambda: path.open("xb"))
        with file:
            sealer = _Encryptor(self._key, file)
            digest, size = blake3(), 0
            async for piece in content:
                size += len(piece)
                self.check_size(size)
                digest.update(piece)
                await trio.to_thread.run_sync(sealer.write, bytes(piece))
            name = digest.hexdigest()
            if expected is not None and name != expected:
                raise DamagedError("the received source does not match the requested hash", why=name[:SHORT_HEX])
            if size == 0:
                raise UsageError("the source is empty")
            await trio.to_thread.run_sync(lambda: sealer.finish(self._folder / (name + SUFFIX), path))
        return StoredBundle(name, size)

    async def read(self, bundle: str) -> AsyncGenerator[bytes]:
        """The archive's bytes, piece by piece, each checked.

        Raises:
            MissingError: It is not here.
            DamagedError: The file was changed or removed; it is not served and not offered any more.
        """
        path = self._path(bundle)
        try:
            with await trio.to_thread.run_sync(_open, path) as file:
                opener = _Decryptor(self._key, file)
                while piece := await trio.to_thread.run_sync(opener.next):
                    yield piece
        except DamagedError:
            self._names.discard(bundle)
            raise

    async def unpack(self, bundle: str, folder: Path) -> int:
        """Extract a bundle into a new folder; nothing is left behind on failure. Returns the number of files."""
        return await self.with_archive(bundle, lambda archive: extract(archive, folder, self._unpacked))

    async def inspect(self, bundle: str, *, folders: bool = False) -> frozenset[str]:
        """The paths of a bundle's files; see `archive.inspect`.

        Raises:
            UsageError, ExhaustedError: It is no archive that any node would unpack.
        """
        async with self._inspections:
            return await self.with_archive(bundle, lambda archive: inspect(archive, self._unpacked, folders=folders))

    async def skim(self, bundle: str, bytes_of: Callable[[str, int], int]) -> tuple[frozenset[str], dict[str, bytes]]:
        """Return the paths of a bundle's files, and the beginnings of some; see `archive.skim`."""
        async with self._inspections:
            return await self.with_archive(bundle, lambda archive: skim(archive, bytes_of, self._unpacked))

    async def digests(self, bundle: str, is_chosen: Callable[[str], bool]) -> dict[str, bytes]:
        """Return the hashes of some of a bundle's files, by their paths."""
        async with self._inspections:
            return await self.with_archive(bundle, lambda archive: digests(archive, is_chosen, self._unpacked))

    async def with_archive[T](self, bundle: str, use: Callable[[IO[bytes]], T]) -> T:
        """Do something with the archive itself, checked as a whole, in a worker thread."""
        path = self._path(bundle)

        def work() -> T:
            with _open(path) as sealed, self.scratch_file() as plain:
                opener = _Decryptor(self._key, sealed)
                digest = blake3()
                while piece := opener.next():
                    digest.update(piece)
                    plain.write(piece)
                if digest.hexdigest() != bundle:
                    raise DamagedError(f"source bundle {bundle[:SHORT_HEX]} is corrupt on this node's disk")
                plain.seek(0)
                try:
                    return use(plain)
                except FreecloudError as error:
                    # trio leaves a thread's error in a reference cycle, which would keep the reader's buffers.
                    traceback.clear_frames(error.__traceback__)
                    raise

        try:
            return await trio.to_thread.run_sync(work)
        except DamagedError:
            self._names.discard(bundle)
            raise

    def scratch_file(self) -> IO[bytes]:
        """Open a file without a name, on the disk of the bundles."""
        return tempfile.TemporaryFile(dir=self._folder)

    @contextmanager
    def holding(self, bundle: str) -> Iterator[None]:
        """Keep a bundle that no release names yet, for a deploy that takes long."""
        self._held.append(bundle)
        try:
            yield
        finally:
            self._held.remove(bundle)

    async def keep_only(self, bundles: Iterable[str]) -> int:
        """Remove the bundles that no release names (any more); returns how many.

        One that came within the last ten minutes stays: its release may be on its way. Those that were here at the
        start stay as long, by this start's own clock: a ledger that is still being read names none of them.
        """
        old = trio.current_time() - KEPT_S_MIN
        needless = {name for name in self._names - {*bundles, *self._held} if self._since[name] < old}
        if not needless:
            return 0
        self._names -= needless

        def remove() -> None:
            for name in needless:
                (self._folder / (name + SUFFIX)).unlink(missing_ok=True)

        await trio.to_thread.run_sync(remove)
        return len(needless)

    def _path(self, bundle: str) -> Path:
        if bundle not in self._names:
            raise MissingError(f"source bundle {bundle[:SHORT_HEX]} is not stored on this node")
        return self._folder / (bundle + SUFFIX)


def _open(path: Path) -> IO[bytes]:
    try:
        return path.open("rb")
    except FileNotFoundError as error:
        raise DamagedError("a source bundle is missing from this node's disk") from error


class _Encryptor:
    def __init__(self, key: bytes, file: IO[bytes]) -> None:
        self._file = file
        salt = secrets.token_bytes(SALT_BYTES)
        file.write(salt)
        self._cipher = aes.gcm(_file_key(key, salt))
        self._rest = bytearray()
        self._number = 0

    def write(self, piece: bytes) -> None:
        self._rest += piece
        while len(self._rest) > PIECE_BYTES:
            self._seal(bytes(self._rest[:PIECE_BYTES]), last=False)
            del self._rest[:PIECE_BYTES]

    def finish(self, path: Path, temporary: Path) -> None:
        """Seal the last piece, make it durable, and give it its name."""
        self._seal(bytes(self._rest), last=True)
        self._file.flush()
        os.fsync(self._file.fileno())
        temporary.rename(path)
        folder = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)

    def _seal(self, piece: bytes, *, last: bool) -> None:
        self._file.write(self._cipher.encrypt(_nonce(self._number), piece, b"last" if last else b"more"))
        self._number += 1


class _Decryptor:
    def __init__(self, key: bytes, file: IO[bytes]) -> None:
        self._file = file
        self._cipher = aes.gcm(_file_key(key, file.read(SALT_BYTES)))
        self._number = 0
        self._ended = False

    def next(self) -> bytes:
        """The next piece, b"" after the last."""
        if self._ended:
            return b""
        sealed = self._file.read(PIECE_BYTES + TAG_BYTES)
        self._ended = len(sealed) < PIECE_BYTES + TAG_BYTES or not self._file.peek(1)  # type: ignore[attr-defined]
        try:
            piece = self._cipher.decrypt(_nonce(self._number), sealed, b"last" if self._ended else b"more")
        except aes.invalid_tag() as error:
            raise DamagedError("a source bundle on this node's disk is corrupt") from error
        self._number += 1
        return piece


def _file_key(key: bytes, salt: bytes) -> bytes:
    """A key for each file, so that a counter is a safe nonce."""
    return blake3(salt, key=key).digest()


def _nonce(number: int) -> bytes:
    return number.to_bytes(12, "big")
