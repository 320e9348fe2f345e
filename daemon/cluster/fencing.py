"""Whether this very start of this node still counts: registering it, and noticing that another copy took its place.

The ledger knows one memory and one start of each node. Three things may go wrong, and each is told in words:
the home is an old copy, the disk lost its log, or another copy of this home runs.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum
from typing import TYPE_CHECKING

import trio

from consensus.ledger.boot import Start
from consensus.ledger.ledger_entries import ChangeMember, RegisterBoot
from consensus.ledger.records import BootMark, Member, MemberStatus
from daemon.base.changes import ChangeSignal
from daemon.cluster.rejoin import SelfPortrait, news
from daemon.config.home import Home, sync_folder, write_atomically
from mesh.errors import ExhaustedError, FencedError, OutcomeUnknown, RefusedError, UnavailableError
from mesh.names import NodeId

if TYPE_CHECKING:
    from consensus.ledger.clone_checks import CloneGuard
    from consensus.ledger.ledger import Ledger


PROPOSE_S = 10.0
RETRY_AFTER_S = 2.0


class Aside(Enum):
    """What of a home is moved to lost+found when its memory does not count any more; the identity stays."""

    LOG = "log"
    SNAPSHOTS = "snapshots"
    PARTS = "parts"
    BOOT = "boot"


class StartOver(Exception):
    """This home's memory does not count: it is moved aside, and the node begins as a learner.

    Args:
        reason: Why, for a person.
        is_given_up: It is the history of an epoch that the mesh has gone on without.
    """

    def __init__(self, reason: str, *, is_given_up: bool = False) -> None:
        super().__init__(reason)
        self.is_given_up = is_given_up


class NotTrusted(Exception):
    """This node has joined as one that is not trusted: it needs nothing of what a start of another one makes."""


class Standing:
    """Whether the ledger still knows this start, told from this node's own copy of it.

    A copy that lags names an earlier start of ours, or of a home that ours was copied from; so nothing but a removal is
    judged before the copy has named this very start. From then on, any other name in its place is a later start.
    """

    def __init__(self, boot: BootMark) -> None:
        self._boot = boot
        self.named = trio.Event()
        self.is_registered = False  # the ledger names it, which its copy does not tell yet
        self._is_asking = False
        self._beside: FencedError | None = None

    @contextmanager
    def asking(self) -> Iterator[None]:
        """While the ledger is asked to name this start."""
        self._is_asking = True
        try:
            yield
        finally:
            self._is_asking = False

    def hear_of_another(self, error: FencedError) -> FencedError | None:
        """A peer hears another start of this node. Why this one has to end at once, or None: not while it may be named.

        It would take the other one's place, and then end as well.
        """
        self._beside = error
        return None if self._is_asking else error

    def check_alone(self) -> None:
        """Raises FencedError if a peer hears another start."""
        if self._beside is not None:
            raise self._beside

    def judge(self, member: Member | None) -> FencedError | None:
        """Why this start has to end, or None."""
        if member is None:
            return None
        if member.status is MemberStatus.REMOVED:
            return removed()
        if member.boot == self._boot:
            self.named.set()
            return None
        return replaced("the cluster state") if self.named.is_set() else None


def replaced(witness: str) -> FencedError:
    """What a start is told whose place was taken by a copy of its home."""
    return FencedError(
        "another copy of this state directory has replaced this node",
        why=f"according to {witness}, that copy started later",
        hint="run only one copy; to add this machine as a new node, join with an empty --home",
        code="fenced.clone",
    )


def beside_another(witness: str) -> FencedError:
    """What a start is told that is not known yet, when the one that is known answers beside it."""
    return FencedError(
        "another copy of this state directory is running",
        why=f"{witness} is connected to that copy, which started first",
        hint="stop the other copy first, or join as a new node with an empty --home",
        code="fenced.clone",
    )


def removed() -> FencedError:
    """What a node is told whose key the mesh does not take any more."""
    return FencedError(
        "this node was removed from the mesh",
        why="a removed node cannot rejoin with the same key",
        hint="join as a new node with another --home, or delete this state directory first",
        code="fenced.removed",
    )


def check_not_removed(home: Home) -> None:
    """Raises FencedError if an earlier start learnt that it was removed: nobody would tell this one any more."""
    if home.removed.exists():
        raise removed()


def keep_in_mind(home: Home, error: FencedError) -> None:
    """A removed node remembers it; its peers have closed their links and will not say it again."""
    if error.stable_code == "fenced.removed":
        write_atomically(home.removed, b"")


async def register(
    ledger: Ledger,
    node_id: NodeId,
    start: Start,
    standing: Standing,
    *,
    new_store: bool,
    doubt: CloneGuard,
    pulse: ChangeSignal,
) -> None:
    """Tell the ledger about this start, as soon as there is a quorum to tell.

    Raises:
        StartOver: The home is an old copy; its memory has to be moved aside.
        FencedError: Another copy of this home runs, or the node was removed.
    """
    while True:
        entry = RegisterBoot(node_id, start.boot, new_store, start.follows, doubt.doubted)
        try:
            with standing.asking():
                await _insist(ledger, entry, pulse, before=standing.check_alone)
        except RefusedError as error:
            standing.check_alone()
            if entry.copied and not doubt.doubted:
                continue  # meanwhile its owner has opened an epoch from this very memory
            if error.stable_code == "fenced.store" and ledger.is_leader and not new_store:
                new_store = True  # of an earlier start that found no quorum; it leads by its owner's word alone
                continue
            # The former only voter still names itself after a recovery from another node, whose leader has refused it.
            is_alone = ledger.is_leader and ledger.quorum().voters == (node_id,)
            raise _what_to_do(error, is_alone=is_alone) from error
        else:
            return


def _what_to_do(error: RefusedError, *, is_alone: bool) -> StartOver | FencedError:
    """What a refused start does next: it gives up its memory only if others hold what it is to learn."""
    if error.stable_code in ("fenced.old", "fenced.store"):
        if not is_alone:
            return StartOver(f"{error.what} ({error.why})")
        why, hint = (
            "the Raft log and the boot counter are from different points in time",
            "restore the whole state directory from one backup",
        )
        return FencedError(error.what, why=why, hint=hint, code="fenced.torn")
    return FencedError(error.what, why=error.why, hint=error.hint, code=error.stable_code)


async def announce(ledger: Ledger, node_id: NodeId, portrait: SelfPortrait, pulse: ChangeSignal) -> None:
    """Tell the ledger what is new of this node."""
    member = ledger.state.members.get(node_id)
    if member is not None and (change := news(member, portrait)) is not None:
        await _insist(ledger, change, pulse)


async def _insist(
    ledger: Ledger, entry: RegisterBoot | ChangeMember, pulse: ChangeSignal, before: Callable[[], None] = lambda: None
) -> None:
    """Propose until it is in, or `before` raises; applied twice, it says the same."""
    while True:
        before()
        seen = pulse.count
        try:
            await ledger.propose(entry, deadline=trio.current_time() + PROPOSE_S)
        except (UnavailableError, OutcomeUnknown, ExhaustedError) as error:
            if error.stable_code == "limit.entry":
                raise  # no time makes it smaller
            # No quorum now, or its clients' changes wait for one and leave no room. Whatever changes may have brought
            # one; the time limit is for what changes nothing here.
            with trio.move_on_after(RETRY_AFTER_S):
                await pulse.wait_after(seen)
        else:
            return


def forget_beginnings(home: Home) -> None:
    """Remove the memory that was made for a node that turned out to be no trusted one: nothing was ever in it."""
    for part in (Aside.LOG, Aside.SNAPSHOTS, Aside.PARTS):
        shutil.rmtree(home.root / part.value)
    home.prepare()


def move_aside(home: Home, stamp: str) -> str:
    """Move the memory to lost+found/STAMP; nothing is ever deleted there. Returns the folder.

    The log goes first: whatever a crash leaves of the rest, the next start has another store, and with it no vote.
    """
    folder = home.lost_and_found / stamp
    folder.mkdir(mode=0o700, parents=True)
    sync_folder(home.lost_and_found)
    for part in Aside:
        path = home.root / part.value
        if path.exists():
            path.rename(folder / part.value)
    sync_folder(folder)
    sync_folder(home.root)
    home.prepare()
    return str(folder)
