"""The plan of a replacement, which each kind of data adds to."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import field

from consensus.ledger.records import Member, MemberStatus
from mesh.dataclass import dataclass

NAMED_MAX = 10


@dataclass(frozen=True, slots=True)
class Step:
    what: str  # imperative, as "remove n2"
    run: Callable[[], Awaitable[str]]  # returns what it has done, or "" if there was nothing to do


@dataclass(slots=True)
class Plan:
    member: Member
    along_with: frozenset[str] = frozenset()  # the ids of other nodes that the user replaces in the same go
    losses: list[str] = field(default_factory=list)
    accept: set[str] = field(default_factory=set)  # keys, because the sentences change with time
    before_removal: list[Step] = field(default_factory=list)
    after_removal: list[Step] = field(default_factory=list)
    afterwards: list[str] = field(default_factory=list)  # a step may add to it

    @property
    def is_removed(self) -> bool:
        return self.member.status is MemberStatus.REMOVED

    def lose(self, key: str, what: str) -> None:
        self.accept.add(key)
        self.losses.append(what)


def listed(names: list[str], total: int = 0) -> str:
    more = max(total, len(names)) - len(names[:NAMED_MAX])
    return ", ".join(names[:NAMED_MAX]) + f" and {more} more" * (more > 0)
