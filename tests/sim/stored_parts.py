"""The ledger's stored parts, the index of files and the SQL tables: what the product keeps in a file, on the simulated
disk.

The file lags behind what was applied by chance, as a database does that syncs seldom, and it is ahead of the ledger's
snapshots. A node that starts again therefore applies entries that the file has had, and others that it has lost.
"""

from __future__ import annotations

import random
import struct
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from hashlib import blake2b

import msgpack

from consensus.fsm.parts import ReceivedPart
from consensus.ledger.ledger_entries import Done, Result, decode_result, encode_result
from consensus.ledger.ledger_facts import Context
from consensus.log.disk import NoSpace, read_file, replace_file
from consensus.replica.group_effects import Unfinished
from mesh.errors import DamagedError
from tests.sim.disk import SimDisk
from tests.sim.steps import Step
from tests.sim.world import PART_DAMAGED
from tests.tools.index_model import IndexModel
from tests.tools.store_model import StoreModel

REFUSED_SHARE = 0.5
"""How often a full disk has no room for an entry's effect: a database finds some in its file at times."""

WRITTEN_SHARE = 0.1
"""How often an entry's effect reaches the disk with it."""

LONG_SHARE = 0.3
"""How often an entry of the SQL tables is not done with one step."""

MARK = struct.Struct(">QQ")


@dataclass(frozen=True, slots=True)
class Copy:
    """The whole file."""

    content: bytes

    @property
    def size_bytes(self) -> int:
        return len(self.content)

    def read(self, offset: int, size_bytes: int) -> bytes:
        return self.content[offset : offset + size_bytes]

    def close(self) -> None:
        pass


class Received:
    """A file on its way here."""

    def __init__(self) -> None:
        self.content = b""

    @property
    def size_bytes(self) -> int:
        return len(self.content)

    def write(self, payload: bytes) -> None:
        self.content += payload

    def close(self) -> None:
        pass


class Stored:
    """One life's part; its file outlives it. What lies there is the next class's, whose state is bytes for it."""

    name: str

    def __init__(self, disk: SimDisk, rng: random.Random) -> None:
        super().__init__()
        self._disk, self._rng = disk, rng
        self.applied = 0
        self.required_entry: tuple[int, int] | None = None
        self._answers: dict[int, tuple[int, bytes]] = {}  # the entry's term, and what was answered
        self._awaited: set[int] = set()  # entries that the file has had, and the ledger will come by again
        if self.name in disk.list():
            try:
                self._install(read_file(disk, self.name))
            except DamagedError:
                disk.remove(self.name)
        self._awaited = set(self._answers)

    def run(self, payload: bytes, context: Context) -> Result:
        assert self.required_entry is None, "nothing is applied while the file is wanted"
        if context.index <= self.applied:
            term, answer = self._answers.get(context.index, (0, b""))
            if term != context.term:
                raise self._given_up(context.index)
            self._awaited.discard(context.index)
            return decode_result(answer)
        if not self._disk.free_bytes() and self._rng.random() < REFUSED_SHARE:
            raise NoSpace("the disk is full")
        result = super().run(payload, context)  # type: ignore[misc]  # of the next class
        self.applied = context.index
        self._answers[context.index] = context.term, encode_result(result)
        if self._rng.random() < WRITTEN_SHARE:
            with suppress(NoSpace):  # it lags, then
                self.checkpoint()
        return result

    def accept_data_loss(self, term: int) -> None:
        assert self.required_entry is not None
        index, _ = self.required_entry
        if self.applied >= index:
            super().restore(b"")  # type: ignore[misc]  # likewise
            self._answers.clear()
        self.applied = index
        self._answers[index] = term, encode_result(Done(""))
        self.required_entry, self._awaited = None, set()
        self.checkpoint()

    def batch(self) -> AbstractContextManager[None]:
        return nullcontext()

    def snapshot(self, at: int) -> bytes:
        last = max((index for index in self._answers if index <= at), default=0)
        index, term = self.required_entry or (last, self._answers[last][0] if last else 0)
        return MARK.pack(index, term) if index else b""

    def check(self, payload: bytes) -> None:
        if len(payload) not in (0, MARK.size):
            raise DamagedError("not the mark of a stored index")

    def restore(self, payload: bytes) -> None:
        self.check(payload)
        index, term = MARK.unpack(payload) if payload else (0, 0)
        self.required_entry = None if not index or self.has(index, term) else (index, term)
        self._awaited = {known for known in self._answers if known > index}

    def has(self, index: int, term: int) -> bool:
        return index in self._answers and self._answers[index][0] == term

    def is_ahead(self, applied: int) -> bool:
        if self._awaited and min(self._awaited) <= applied:
            raise self._given_up(min(self._awaited))
        return bool(self._awaited)

    needs_checkpoint = False
    is_checkpoint_overdue = False
    has_room = True

    def take_view(self) -> None:
        return None

    def discard(self, error: DamagedError) -> None:
        raise AssertionError("nobody compares it")

    def on_damage(self, error: DamagedError) -> None:
        raise AssertionError("what it finds ends its life")

    def checkpoint(self) -> None:
        replace_file(self._disk, self.name, self._content())

    def schedule_wal_truncation(self) -> None:
        """It has none."""

    def copier(self) -> Callable[[], Copy]:
        return lambda: Copy(self._content())

    def receive(self) -> Received:
        return Received()

    def prepare(self, received: ReceivedPart) -> Callable[[], None]:
        assert isinstance(received, Received)

        def take() -> None:
            replace_file(self._disk, self.name, received.content)  # as the product's: durable before it is used
            self._install(received.content)
            if self.required_entry is not None and self.has(*self.required_entry):
                self._awaited = {known for known in self._answers if known > self.required_entry[0]}
                self.required_entry = None

        return take

    def _given_up(self, index: int) -> DamagedError:
        """The file holds what another epoch had agreed on."""
        self._disk.remove(self.name)
        return DamagedError(f"the file of a part has another history at entry {index}", code=PART_DAMAGED)

    def content(self) -> bytes:
        """All of it; `snapshot` has the mark alone."""
        content: bytes = super().snapshot(0)  # type: ignore[misc]  # of the next class
        return content

    def _content(self) -> bytes:
        packed: bytes = msgpack.packb((self.applied, list(self._answers.items()), self.content()))
        return blake2b(packed, digest_size=16).digest() + packed

    def _install(self, content: bytes) -> None:
        self.applied, answers, payload = _opened(content)
        self._answers = {index: tuple(noted) for index, noted in answers}
        super().restore(payload)  # type: ignore[misc]  # likewise


class StoredIndex(Stored, IndexModel):
    """The index of files."""


class StoredTables(Stored, StoreModel):
    """The SQL tables. They have no file as long as nobody uses them, as in the product; and some entries take long."""

    def __init__(self, disk: SimDisk, rng: random.Random, reached: Callable[[Step], None]) -> None:
        super().__init__(disk, rng)
        self._reached = reached
        self._begun = 0

    def run(self, payload: bytes, context: Context) -> Result:
        if context.index > self.applied:
            self._reached(Step.APPLYING if context.index == self._begun else Step.COMMITTED)
            self._begun = context.index
            if self._rng.random() < LONG_SHARE:
                raise Unfinished
        return super().run(payload, context)

    def checkpoint(self) -> None:
        if self.applied:
            super().checkpoint()


def _opened(content: bytes) -> tuple[int, list[tuple[int, tuple[int, bytes]]], bytes]:
    if blake2b(content[16:], digest_size=16).digest() != content[:16]:
        raise DamagedError("the file of a part is damaged", code=PART_DAMAGED)
    opened: tuple[int, list[tuple[int, tuple[int, bytes]]], bytes] = msgpack.unpackb(content[16:])
    return opened
