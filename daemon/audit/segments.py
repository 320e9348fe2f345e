"""The files of the audit log: segments with one JSON entry per line.

Only one run of one node adds entries to a segment, and only at its end. Every copy is therefore a prefix of the
original, and nodes merge their logs by comparing sizes. That needs no leader, so the log also works without a quorum.

A name is `PART-STAMP-RANDOM.jsonl`. All nodes delete a part's segments in the order of their stamps.

Entries name buckets and files, so each node encrypts its copies with a key of its own. The stream cipher keeps sizes
and offsets. A file's name ends with a digest of that key, so that a node with a new identity ignores the old files.
"""

from __future__ import annotations

import hashlib
import os
import re
import secrets
import threading
from collections.abc import Iterable
from pathlib import Path

from nacl.secret import SecretBox

from daemon.audit.entries import ADMINS, ANONYMOUS, DATA, DENIED, OTHERS, SCHEMA
from daemon.base.clock import wall_ms
from mesh.errors import UsageError

MIB = 1 << 20
PART_BYTES = {ADMINS: 16 * MIB, OTHERS: 8 * MIB, SCHEMA: 4 * MIB, DATA: 8 * MIB, DENIED: MIB, ANONYMOUS: MIB}

SEGMENT_BYTES = 128 * 1024
"""A segment is closed at this size, which its last entry may exceed."""

SEGMENT_BYTES_MAX = 2 * SEGMENT_BYTES

COUNTED_BYTES_MIN = 8 * 1024
"""A smaller segment counts as this size, which bounds the number of files."""

NAME = re.compile(rf"({'|'.join(PART_BYTES)})-[0-9a-f]{{12}}-[0-9a-f]{{12}}\.jsonl")


class Segments:
    """The segments on this node. Its methods block, may be called from any thread, and raise OSError."""

    def __init__(self, folder: Path, key: bytes) -> None:
        self._folder, self._box = folder, SecretBox(key)
        self._suffix = f".{hashlib.blake2b(key=key, digest_size=4).hexdigest()}"
        self._lock = threading.Lock()
        self._sizes: dict[str, int] | None = None
        self._open: dict[str, str] = {}  # by part: the segment to which this run adds

    def sizes(self) -> dict[str, int]:
        with self._lock:
            return dict(self._listed())

    def read(self, name: str, offset: int = 0) -> bytes:
        """Return a segment from this offset on, or nothing if it has been deleted."""
        try:
            with self._path(name).open("rb") as file:
                file.seek(offset)
                return self._cipher(name, offset, file.read(SEGMENT_BYTES_MAX))
        except FileNotFoundError:
            return b""

    def add(self, part: str, lines: Iterable[bytes]) -> set[str]:
        """Durably add this node's entries, and return the segments that have grown."""
        with self._lock:
            sizes, name = self._listed(), self._open.pop(part, "")  # after an error, its last line may be torn
            if name not in self._newest(part, PART_BYTES[part] // 2):  # it would be deleted before older entries
                name = ""
            additions: dict[str, bytearray] = {}
            for line in lines:
                if not name or sizes.get(name, 0) + len(additions.get(name, b"")) >= SEGMENT_BYTES:
                    name = _name_after(part, max([name, *self._newest(part, PART_BYTES[part])]))
                additions.setdefault(name, bytearray()).extend(line)
            for each, content in additions.items():
                self._append(each, bytes(content))
            self._open[part] = name
            self._trim(part)
            return set(additions)

    def merge(self, name: str, offset: int, content: bytes) -> int:
        """Store a piece of another node's segment, unless it would leave a gap. Return the size that was reached."""
        if (match := NAME.fullmatch(name)) is None or not 0 <= offset <= SEGMENT_BYTES_MAX - len(content):
            raise UsageError("invalid segment of the audit log", why="its name or size is not valid")
        with self._lock:
            size = self._listed().get(name, 0)
            if offset <= size < offset + len(content):
                self._append(name, content[size - offset :])
                self._trim(match[1])
                return offset + len(content)
            return size

    def _path(self, name: str) -> Path:
        return self._folder / f"{name}{self._suffix}"

    def _cipher(self, name: str, offset: int, content: bytes) -> bytes:
        """Encrypt or decrypt a piece of a segment with XSalsa20. An offset never gets other content."""
        nonce = hashlib.blake2b(name.encode(), digest_size=SecretBox.NONCE_SIZE).digest()
        return self._box.encrypt(bytes(offset) + content, nonce).ciphertext[SecretBox.MACBYTES + offset :]

    def _listed(self) -> dict[str, int]:
        if self._sizes is None:
            paths = self._folder.iterdir() if self._folder.exists() else ()
            own = (path for path in paths if path.suffix == self._suffix and NAME.fullmatch(path.stem))
            self._sizes = {path.stem: path.stat().st_size for path in own}
        return self._sizes

    def _append(self, name: str, content: bytes) -> None:
        sizes, self._sizes = self._listed(), None  # after an error, only the disk knows them
        self._folder.mkdir(mode=0o700, exist_ok=True)
        with self._path(name).open("ab") as file:
            if file.tell() != sizes.get(name, 0):
                raise OSError(0, f"another program has changed {name}")
            file.write(self._cipher(name, file.tell(), content))
            file.flush()
            os.fsync(file.fileno())
        if name not in sizes:
            folder = os.open(self._folder, os.O_RDONLY)
            try:
                os.fsync(folder)
            finally:
                os.close(folder)
        sizes[name] = sizes.get(name, 0) + len(content)
        self._sizes = sizes

    def _newest(self, part: str, room_bytes: int) -> set[str]:
        """Return the newest segments of a part that fit into this room."""
        sizes, names = self._listed(), set()
        for name in sorted((name for name in sizes if name.startswith(part)), reverse=True):
            if (room_bytes := room_bytes - max(sizes[name], COUNTED_BYTES_MIN)) < 0:
                break
            names.add(name)
        return names

    def _trim(self, part: str) -> None:
        sizes, kept = self._listed(), self._newest(part, PART_BYTES[part])
        for name in [name for name in sizes if name.startswith(part) and name not in kept]:
            self._path(name).unlink(missing_ok=True)
            del sizes[name]


def _name_after(part: str, newest: str) -> str:
    """Make a name that sorts last, even if this machine's clock is behind."""
    stamp = max(wall_ms(), int(newest.split("-")[1], 16) + 1 if newest else 0)
    return f"{part}-{stamp:012x}-{secrets.token_hex(6)}.jsonl"
