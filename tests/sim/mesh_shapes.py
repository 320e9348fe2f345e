"""Seeded meshes of up to seven nodes in any zones and roles, for tests that a planner reaches a fixed point."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum
from functools import cached_property
from random import Random

from consensus.ledger.records import UNTIL_RESTARTED, Member, MemberStatus
from tests.unit.scheduler.cluster import member

NODES_MAX = 7
ZONE_SETS = ([""], ["a"], ["a", "b"], ["a", "b"], ["a", "b", "c"], ["", "a", "b"], ["", "a", "b", "c", "d"])


class Role(Enum):
    ALWAYS_ON = "always-on"
    PART_TIME = "part-time"
    UNTRUSTED = "untrusted"
    DRAINING = "draining"
    DRAINING_PART_TIME = "draining and part-time"
    STOPPING = "stopping"  # by `freecloud down`


@dataclass(frozen=True)
class Shape:
    """One node's place in the mesh."""

    number: int
    zone: str
    role: Role
    is_up: bool

    @cached_property
    def member(self) -> Member:
        plain = member(self.number, zone=self.zone, trusted=self.role is not Role.UNTRUSTED)
        is_draining = self.role in (Role.DRAINING, Role.DRAINING_PART_TIME, Role.STOPPING)
        return replace(
            plain,
            may_vote=plain.trusted and self.role not in (Role.PART_TIME, Role.DRAINING_PART_TIME),
            status=MemberStatus.DRAINING if is_draining else MemberStatus.ACTIVE,
            away_until_ms=UNTIL_RESTARTED if self.role is Role.STOPPING else 0,
        )

    def __repr__(self) -> str:
        return f"n{self.number}({self.zone or '-'}, {self.role.value}{'' if self.is_up else ', down'})"


def plain_mesh(rng: Random) -> list[Shape]:
    """Return running always-on nodes in any zones."""
    zones = rng.choice(ZONE_SETS)
    numbers = rng.sample(range(1, 100), rng.randint(1, NODES_MAX))  # the ids break ties, so they vary too
    return [Shape(number, rng.choice(zones), Role.ALWAYS_ON, is_up=True) for number in numbers]


def with_any_roles(rng: Random, mesh: list[Shape]) -> list[Shape]:
    """Change the roles of some nodes, and take some down. The first node stays trusted and running."""
    odd, down = rng.choice([0.0, 0.2, 0.5, 0.9]), rng.choice([0.0, 0.0, 0.2, 0.4])
    changed = [
        replace(one, role=rng.choice(list(Role)) if rng.random() < odd else one.role, is_up=rng.random() >= down)
        for one in mesh
    ]
    first = changed[0]
    return [
        replace(first, is_up=True, role=Role.ALWAYS_ON if first.role is Role.UNTRUSTED else first.role),
        *changed[1:],
    ]
