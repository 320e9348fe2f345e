"""A model of a store's content, random changes for it, and helpers that drive a real store."""

from __future__ import annotations

import random
import stat
from collections import deque
from collections.abc import Iterator, Sequence
from pathlib import Path

from scheduler.volumes.store import frames, tables
from scheduler.volumes.store.changes import (
    ROOT,
    Change,
    DropInode,
    Inode,
    RemoveName,
    RemoveXattr,
    SetLength,
    SetName,
    SetXattr,
    Write,
)
from scheduler.volumes.store.checksums import BLOCK_BYTES, CHUNK_BYTES
from scheduler.volumes.store.copying import CopyReceiver, CopySender
from scheduler.volumes.store.data_files import SHARDS, inodes_in
from scheduler.volumes.store.scrub import Scrub
from scheduler.volumes.store.store import Store

GROUP = "group"
RING_BYTES = 256 << 10
FILE_BYTES_MAX = 5 * CHUNK_BYTES
ROOT_INODE = Inode(ROOT, stat.S_IFDIR | 0o700, 0, 0, 2, 4096, 0, 0, 0, 0, ROOT)


def file_inode(number: int, size: int = 0, links: int = 1) -> Inode:
    return Inode(number, stat.S_IFREG | 0o644, 0, 0, links, size, 0, 1, 2, 3)


def new_file(number: int, name: bytes, data: bytes, parent: int = ROOT) -> list[Change]:
    return [SetName(parent, name, number), Write(number, 0, data), file_inode(number, len(data))]


class Model:
    """What a store should hold: files in the root, in dictionaries."""

    def __init__(self) -> None:
        self.inodes = {ROOT: ROOT_INODE}
        self.names: dict[bytes, int] = {}
        self.xattrs: dict[tuple[int, bytes], bytes] = {}
        self.content: dict[int, bytes] = {}
        self.next_inode = ROOT + 1

    def after(self, changes: Sequence[Change]) -> Model:
        model = Model()
        model.inodes, model.names, model.next_inode = dict(self.inodes), dict(self.names), self.next_inode
        model.xattrs, model.content = dict(self.xattrs), dict(self.content)
        for change in changes:
            model._apply(change)
        return model

    def _apply(self, change: Change) -> None:
        match change:
            case Inode():
                self.inodes[change.number] = change
                self.next_inode = max(self.next_inode, change.number + 1)
            case SetName(_, name, number):
                self.names[name] = number
            case RemoveName(_, name):
                del self.names[name]
            case SetXattr(number, name, value):
                self.xattrs[number, name] = value
            case RemoveXattr(number, name):
                self.xattrs.pop((number, name), None)
            case Write(number, offset, data):
                old = self.content.get(number, b"").ljust(offset, b"\0")
                self.content[number] = old[:offset] + data + old[offset + len(data) :]
            case SetLength(number, length):
                self.content[number] = self.content.get(number, b"")[:length]
            case DropInode(number):
                del self.inodes[number]
                self.content.pop(number, None)
                self.xattrs = {key: value for key, value in self.xattrs.items() if key[0] != number}

    def file(self, number: int) -> bytes:
        return self.content.get(number, b"").ljust(self.inodes[number].size, b"\0")

    def random_changes(self, rng: random.Random) -> list[Change]:
        """Return the changes of one operation."""
        name = b"%d" % rng.randrange(5)
        if name not in self.names:
            return new_file(self.next_inode + rng.choice((0, 300)), name, rng.randbytes(rng.choice((0, 10, 5000))))
        inode = self.inodes[self.names[name]]
        number = inode.number
        place = rng.randrange(FILE_BYTES_MAX - CHUNK_BYTES)
        place -= place % rng.choice((1, BLOCK_BYTES, CHUNK_BYTES))
        match rng.choices(("write", "length", "unlink", "rename", "xattr"), (12, 5, 1, 1, 2))[0]:
            case "write":
                size = rng.choice((1, 700, BLOCK_BYTES, 9000, CHUNK_BYTES))
                data = bytes(size) if rng.random() < 0.1 else rng.randbytes(size)
                return [Write(number, place, data), inode._replace(size=max(inode.size, place + size))]
            case "length":
                length = rng.choice((0, place))
                return [SetLength(number, length), inode._replace(size=length)]
            case "unlink":
                return [RemoveName(ROOT, name), DropInode(number)]
            case "rename":
                other = b"%d" % ((int(name) + 1) % 5)
                replaced = [DropInode(self.names[other])] if other in self.names else []
                return [SetName(ROOT, other, number), RemoveName(ROOT, name), *replaced]
            case _:
                return [rng.choice((SetXattr(number, b"user.a", rng.randbytes(4)), RemoveXattr(number, b"user.a")))]

    def check(self, store: Store) -> None:
        """Assert that an exact store equals the model, has no other data, and finds no damage in itself."""
        meta = store.meta
        assert {row[0]: Inode(*row[:-1]) for row in meta.rows(tables.INODES, (), -1)} == self.inodes
        assert {entry.name: entry.inode for entry in meta.entries_before(ROOT, 1 << 62, -1)} == self.names
        assert {row[:2]: row[2] for row in meta.rows(tables.XATTRS, (), -1)} == self.xattrs
        for number in self.names.values():
            stored = store.read(number, 0, FILE_BYTES_MAX).rstrip(b"\0")
            is_equal = stored == self.file(number).rstrip(b"\0")
            assert is_equal, f"the content of inode {number} differs"
        shards = [int(each.name, 16) for each in store.content.files.folder.iterdir()]
        assert all(shard < SHARDS for shard in shards)
        assert {each for shard in shards for each in inodes_in(store.content.files.folder, shard)} <= set(self.inodes)
        assert not store.content.damaged
        assert not scrubbed(store)


def new_store(path: Path, *, is_empty: bool = False, ring_bytes: int = RING_BYTES) -> Store:
    return Store.create(path, GROUP, None if is_empty else ROOT_INODE, ring_bytes=ring_bytes)


def append(store: Store, changes: Sequence[Change], epoch: int = 1) -> bytes:
    frame = frames.encode(store.ring.last, epoch, 7, changes)
    if not store.ring.has_room(len(frame)):
        store.checkpoint()
    store.ring.append(frame)
    return frame


def replay(store: Store) -> None:
    store.ring.sync()
    while store.applied != store.ring.last:
        store.apply_next()


def commit(store: Store, changes: Sequence[Change], epoch: int = 1) -> None:
    append(store, changes, epoch)
    replay(store)


def follow(follower: Store, primary: Store) -> None:
    while follower.ring.last != primary.ring.last:
        frame = primary.ring.read(follower.ring.last.position + 1)
        if not follower.ring.has_room(len(frame)):
            follower.checkpoint()
        follower.ring.append(frame)
        replay(follower)


def transfer(sender: CopySender, receiver: CopyReceiver) -> Iterator[bytes]:
    """Pass on and yield each message. An answer arrives only when the sender waits for it."""
    answers: deque[bytes] = deque()
    while (message := sender.next_message()) is not None:
        if (answer := receiver.receive(message)) is not None:
            answers.append(answer)
        yield message
        if sender.is_waiting:
            sender.take_answer(answers.popleft())


def copy(source: Store, target: Store) -> int:
    """Bring a store up to date by a copy, and return the bytes of its messages."""
    receiver = CopyReceiver(target)
    size = sum(map(len, transfer(CopySender(source, target.copy_since), receiver)))
    receiver.flush()
    receiver.finish()
    follow(target, source)
    return size


def scrubbed(store: Store) -> set[tuple[int, int]]:
    """Return the damaged chunks after a whole pass."""
    assert store.is_exact
    scrub = Scrub(store)
    while not scrub.step():
        pass
    return store.content.damaged


def flip(path: Path | str, offset: int) -> None:
    with Path(path).open("r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 1]))
