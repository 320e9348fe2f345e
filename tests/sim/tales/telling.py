"""What a tale is made of, and the entries that several of them need."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from consensus.ledger.ledger_entries import AddInvite, Admit, ChangeMember, Entry, RemoveMember
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import BootMark, Invite, KeyShare, Member
from mesh.names import NodeId
from tests.sim.identities import member, node_id

DONE = "done"
NOT_TRUSTED = "only a trusted member proposes"

SOMEBODY = ""
"""Who asks at a node, in that node's name."""

LIFE_MS = 7 * 24 * 3600 * 1000
"""Longer than clocks are wrong: a node may have slept for a day."""

STORE = bytes(16)
GUESTS = "ab"


def guest_name(telling: int, who: str) -> str:
    """A guest is a member that has no machine here; each telling has guests of its own."""
    return f"g{telling}{GUESTS.index(who)}"


@dataclass(frozen=True, slots=True)
class Scene:
    """What a step knows: the state that the asked node shows, in whose name is asked, and which telling it is."""

    state: LedgerState
    me: NodeId
    now_ms: int
    number: int

    def name(self, who: str) -> str:
        return guest_name(self.number, who)

    def guest(self, who: str = "a") -> NodeId:
        return node_id(self.name(who))

    def token(self, which: int = 1) -> str:
        return f"g{self.number}.{which}"

    @property
    def stranger(self) -> NodeId:
        """A node that never was a member."""
        return node_id("stranger")


@dataclass(frozen=True, slots=True)
class Step:
    """One request: a tale goes on if it gets the first of its answers; the others are what a race makes of it.

    An answer is DONE, the detail of what was done, a refusal's code, or why nothing has happened.
    """

    entry: Callable[[Scene], Entry]
    answers: tuple[str, ...]
    who: str = SOMEBODY  # or a guest, with a client of its own
    after_s: float = 0.0


def step(entry: Callable[[Scene], Entry], *answers: str, who: str = SOMEBODY, after_s: float = 0.0) -> Step:
    """A step, in one line."""
    return Step(entry, answers or (DONE,), who, after_s)


Tale = tuple[Step, ...]


def invites(
    which: int = 1, *, uses: int = 1, life_ms: int = LIFE_MS, trusted: bool = True
) -> Callable[[Scene], AddInvite]:
    """Whoever asks makes an invite."""

    def entry(scene: Scene) -> AddInvite:
        invite = Invite(scene.token(which), bytes(32), uses, 0, scene.me, trusted, (), used_by=(), voided=False)
        return AddInvite(invite, life_ms)

    return entry


def joins(who: str = "a", which: int = 1, *, called: str = "") -> Callable[[Scene], Admit]:
    """This guest uses the invite; the keys are sealed to it by a node whose copy of the ledger may be old."""

    def entry(scene: Scene) -> Admit:
        joiner = newcomer(scene.name(who), scene.name(called or who))
        return Admit(scene.token(which), joiner, shares(scene.state, joiner.node_id))

    return entry


def newcomer(name: str, called: str = "") -> Member:
    """A member as its own join states it."""
    return replace(member(name, may_vote=False, boot=BootMark(STORE, 1, bytes(8))), name=called or name)


def shares(state: LedgerState, to: NodeId) -> tuple[KeyShare, ...]:
    """The two newest generations of each mesh key; the older one may be gone."""
    newest = [key for purpose in ("gossip", "data") if (key := state.newest_key(purpose)) is not None]
    return tuple(
        KeyShare(key.purpose, generation, to, b"sealed")
        for key in newest
        for generation in (key.generation - 1, key.generation)
    )


def removes(who: str = "a") -> Callable[[Scene], RemoveMember]:
    """Somebody removes this guest."""
    return lambda scene: RemoveMember(scene.guest(who), "not wanted any more")


def change(subject: NodeId, **values: object) -> ChangeMember:
    """A `ChangeMember` of these fields alone."""
    fields: dict[str, object] = dict.fromkeys(
        ("labels", "zone", "draining", "may_invite", "may_vote", "away_until_ms", "addresses", "feature_level")
    )
    return ChangeMember(node_id=subject, **{**fields, **values})  # type: ignore[arg-type]
