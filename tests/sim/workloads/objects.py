"""Objects in buckets as registers: put and deleted through the log, often on a condition, read through a read barrier.

The entity tag is the value. Each object has a bucket of its own, so that the bucket is empty at times and can be taken
away. Both make room for fresh ones after a while, sooner after unknown writes, which keeps the search of `wgl` short.

Every second bucket keeps versions at times. What is done with those changes no register: old ones are removed, and the
versions of another object beside it are restored and removed, and expire. `laws` see to it that none goes unasked.

A bucket lies in a group beside the ledger or in the ledger itself (`Options.slots`). Where there are groups and time
enough, all clients rest together now and then, for so long that those fall asleep.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from consensus.groups.sleeping import IDLE_ELECTIONS, OBSERVER_IDLE_S
from consensus.groups.state import GroupState
from consensus.ledger.ledger_entries import Entry, ForPart
from consensus.ledger.ledger_state import LedgerState
from storage.index.index_entries import (
    FILES,
    INLINE,
    Change,
    Content,
    DeleteObject,
    DeleteVersion,
    Expire,
    Expiry,
    MakeBucket,
    PutObject,
    RemoveBucket,
    RestoreVersion,
    SetExpiry,
    SetVersioning,
    Versioning,
)
from storage.index.index_rules import PART, is_null_version
from tests.sim.checkers.witness import ABSENT
from tests.sim.history import Operation, Outcome
from tests.sim.workloads.workload import Workload, pick_weighted
from tests.tools.index_model import Bucket, IndexModel

State = LedgerState | GroupState | None

OBJECTS = 2
OPERATIONS_AN_OBJECT = 30
KEY = "the/only one"
BESIDE = "the/one beside it"
CONTENT = Content(1, INLINE, bytes(40))

EXPIRY = Expiry(BESIDE, after_s=4, old_after_s=1, old_kept=1)

CHOICES = (("put", 0.45), ("look", 0.35), ("delete", 0.15), ("remove", 0.05))
WITH_VERSIONS = (*CHOICES, ("versions", 0.4))
LIST_SHARE = 0.1
BUSY_S = (1.5, 5.0)
HASTE = 4
"""So many times as often as for pieces, where nothing else is asked: a piece costs many more messages."""


@dataclass(slots=True)
class Place:
    """A bucket and its object, as far as clients know."""

    bucket: str
    keeps_versions: bool
    slot: int
    operations: int = 0
    is_there: bool = False  # the bucket
    values: tuple[str, ...] = (ABSENT,)  # the object's, when anybody looked last and before: people are late
    deleted: bool = False  # the agreed log could not tell a second delete from the first


class Objects(Workload):
    name = "objects"

    def __init__(self, *arguments: object) -> None:
        super().__init__(*arguments)  # type: ignore[arg-type]
        self._values = 0
        self._made = 0
        self._places = [self._place(number) for number in range(OBJECTS)]
        self._begun = OBJECTS
        self._lull = (0.0, 0.0)  # the present one, or the next

    def _place(self, number: int) -> Place:
        slots = self.world.options.slots or (0,)
        return Place(f"bucket-{number}", keeps_versions=number % 2 == 1, slot=slots[number % len(slots)])

    def pause(self, client: str) -> None:
        mean_s = self.world.options.think_s / (HASTE if self.world.options.is_of_files else 1)
        self.world.agenda.after(self._lull_s() + self.rng.expovariate(1.0 / mean_s), self._turn, client)

    def _lull_s(self) -> float:
        """How long nobody asks for anything yet."""
        options, now = self.world.options, self.world.agenda.now
        if not options.slots or options.is_of_files:
            return 0.0
        if now >= self._lull[1]:
            begin = now + self.rng.uniform(*BUSY_S)
            idle_s = IDLE_ELECTIONS * options.constants.election_s_max
            self._lull = begin, begin + idle_s + self.rng.uniform(0.0, OBSERVER_IDLE_S)
        return self._lull[1] - now if now >= self._lull[0] else 0.0

    def act(self, client: str, done: Callable[[], None]) -> None:
        if self.world.options.is_of_files and self.rng.random() < LIST_SHARE:
            self._list(client, done)
            return
        turn = self.rng.randrange(OBJECTS)
        place = self._places[turn]
        if place.operations > OPERATIONS_AN_OBJECT:
            place = self._places[turn] = self._place(self._begun)
            self._begun += 1
        place.operations += 1
        what = pick_weighted(self.rng, WITH_VERSIONS if place.keeps_versions else CHOICES) if place.is_there else "make"
        if what == "put":
            self._put(client, place, done)
        elif what == "delete" and not place.deleted:
            self._delete(client, place, done)
        elif what == "versions":
            self._change_versions(client, place, done)
        elif what in ("make", "remove"):
            self._change_bucket(client, place, what, done)
        else:
            host, operation = (
                self.clients.any_host(self.rng),
                self.clients.begin(client, "read", place.bucket, slot=place.slot),
            )
            look = self._noting(place, operation, done)
            self.clients.read(host, operation, lambda state: value_of(state, place.bucket), look)

    def _list(self, client: str, done: Callable[[], None]) -> None:
        """What a listing names, and what it leaves out, is a read of each object of one index at one revision."""
        slot = self.rng.choice(self._places).slot if self.world.options.slots else 0
        listing = self.clients.begin(client, "list", "all", slot=slot)
        reads = [
            self.clients.begin(client, "read", each.bucket, slot=slot) for each in self._places if each.slot == slot
        ]

        def answered() -> None:
            listed = dict(pair.split("=") for pair in listing.answer.split() if listing.outcome is Outcome.DONE)
            for read in reads:
                told = listed.get(read.key, ABSENT)
                now = self.world.agenda.now
                read.finish(now, listing.outcome, revision=listing.revision, answer=told, epoch=listing.epoch)
                read.group = listing.group
            done()

        self.clients.read(self.clients.any_host(self.rng), listing, listing_of, answered)

    def _put(self, client: str, place: Place, done: Callable[[], None]) -> None:
        self._values += 1
        value = f"v{self._values}"
        expected = self.rng.choice((None, ABSENT, *place.values))

        def entry(state: State) -> Entry | None:
            bucket = bucket_of(state, place.bucket)
            place.is_there = bucket is not None
            return None if bucket is None else put(bucket, value, expected)

        self._write(client, place, value, expected, entry, done)

    def _delete(self, client: str, place: Place, done: Callable[[], None]) -> None:
        place.deleted = True
        expected = self.rng.choice((None, *filter(None, place.values)))
        tags = () if expected is None else (expected,)
        entry = for_files(DeleteObject(place.bucket, KEY, tags))
        self._write(client, place, ABSENT, expected, lambda state: entry, done)

    def _write(
        self,
        client: str,
        place: Place,
        value: str,
        expected: str | None,
        entry: Callable[[State], Entry | None],
        done: Callable[[], None],
    ) -> None:
        operation = self.clients.begin(client, "write", place.bucket, value, slot=place.slot)
        operation.expected = expected
        self.clients.propose(self.clients.any_host(self.rng), operation, entry, self._noting(place, operation, done))

    def _noting(self, place: Place, operation: Operation, done: Callable[[], None]) -> Callable[[], None]:
        def answered() -> None:
            if operation.outcome is Outcome.DONE:
                seen = operation.answer if operation.kind == "read" else operation.argument
                place.values = (seen, place.values[0]) if seen != place.values[0] else place.values
            elif operation.outcome is Outcome.UNKNOWN and operation.kind == "write":
                place.operations += OPERATIONS_AN_OBJECT // 6
            done()

        return answered

    def _change_bucket(self, client: str, place: Place, what: str, done: Callable[[], None]) -> None:
        """Make it, or remove it, which is refused as long as the object is there."""
        self._made += 1
        change = MakeBucket(place.bucket, f"{self._made}") if what == "make" else RemoveBucket(place.bucket)
        operation = self.clients.begin(client, what, place.bucket, slot=place.slot)

        def answered() -> None:
            if operation.outcome in (Outcome.DONE, Outcome.REFUSED):
                place.is_there = what == "make" or operation.outcome is Outcome.REFUSED
            done()

        self.clients.propose(self.clients.any_host(self.rng), operation, lambda state: for_files(change), answered)

    def _change_versions(self, client: str, place: Place, done: Callable[[], None]) -> None:
        """Whatever leaves the object as it is."""
        self._values += 1
        value, chance = f"v{self._values}", self.rng.random()

        def entry(state: State) -> Entry | None:
            bucket = bucket_of(state, place.bucket)
            if bucket is None:
                return None
            if chance < 0.2:
                return for_files(SetVersioning(bucket.name, Versioning.OFF if chance < 0.05 else Versioning.ON))
            if chance < 0.25:
                return for_files(SetExpiry(bucket.name, (EXPIRY,)))
            beside = [number for number, _ in bucket.pasts.get(BESIDE, ())]
            # A nameless one may be the object itself by then, in another bucket of this name.
            old = [number for number, _ in bucket.pasts.get(KEY, ())[:-1] if not is_null_version(number)]
            if chance < 0.35 and beside:
                return for_files(Expire(bucket.name, tuple((BESIDE, number) for number in beside), 2**60))
            if chance < 0.5 and beside:
                return for_files(RestoreVersion(bucket.name, BESIDE, beside[0]))
            if chance < 0.65 and beside:
                return for_files(DeleteVersion(bucket.name, BESIDE, beside[-1]))
            if chance < 0.8 and old:
                return for_files(DeleteVersion(bucket.name, KEY, old[-1]))
            return put(bucket, value, None, key=BESIDE)

        operation = self.clients.begin(client, "versions", place.bucket, slot=place.slot)
        self.clients.propose(self.clients.any_host(self.rng), operation, entry, done)


def for_files(change: Change) -> Entry:
    """The entry that carries it."""
    return ForPart(PART, FILES.encode(change))


def put(bucket: Bucket, value: str, expected: str | None, *, key: str = KEY) -> Entry:
    """The entry that writes the object, if it is as expected; None: whatever it is."""
    if_match = (expected,) if expected else ()
    if_none_match = ("*",) if expected == ABSENT else ()
    return for_files(PutObject(bucket.name, bucket.bucket_id, key, value, "", (), CONTENT, if_match, if_none_match))


def index_of(state: State) -> IndexModel:
    """That of the ledger or of a group; an empty one of a group that was not founded."""
    if state is None:
        return IndexModel()
    index = state.part if isinstance(state, GroupState) else state.part(PART)
    assert isinstance(index, IndexModel)
    return index


def bucket_of(state: State, name: str) -> Bucket | None:
    """The bucket in this state."""
    index = index_of(state)
    return index.buckets.get(name)


def listing_of(state: State) -> str:
    """Each bucket that has its object in this state, with what that holds."""
    index = index_of(state)
    return " ".join(f"{bucket.name}={stored.etag}" for bucket, stored in index.objects() if stored.key == KEY)


def value_of(state: State, name: str) -> str:
    """What this bucket's object holds in this state."""
    bucket = bucket_of(state, name)
    stored = None if bucket is None else bucket.objects.get(KEY)
    return ABSENT if stored is None else stored.etag
