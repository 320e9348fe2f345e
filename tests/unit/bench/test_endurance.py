"""What the long run counts: changes that were lost, and what grows with time."""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any, cast

import pytest

from bench.endurance import WARM_S, Sample, slope_per_hour
from mesh.errors import MissingError, NoQuorumError, UnreachableError
from tests.e2e import clerk as clerks
from tests.e2e.clerk import Clerk
from tests.e2e.cluster import Daemon


@dataclass
class Ledger:
    """A node that answers, or fails before or after the change."""

    name: str = "n1"
    secrets: set[str] = field(default_factory=set)
    fails: Exception | None = None
    applies: bool = True

    @property
    def client(self) -> Any:
        return SimpleNamespace(call=self.call, get=lambda path: {"secrets": [{"name": each} for each in self.secrets]})

    def call(self, method: str, path: str, *, body: object) -> None:
        name = path.rpartition("/")[2]
        if method == "DELETE" and name not in self.secrets:
            raise MissingError(f"no secret {name}")
        if self.applies:
            (self.secrets.add if method == "PUT" else self.secrets.remove)(name)
        if self.fails is not None:
            raise self.fails


def clerk_of(ledger: Ledger) -> tuple[Clerk, list[Daemon]]:
    nodes = [cast(Daemon, ledger)]
    return Clerk(0, nodes), nodes


def work(clerk: Clerk, times: int) -> None:
    for _ in range(times):
        clerk._change(clerk._rng.choice([name for name in clerk._there if name not in clerk._doubts]), clerk._nodes[0])


def test_a_change_that_was_answered_and_is_not_there_is_told() -> None:
    ledger = Ledger()
    clerk, nodes = clerk_of(ledger)
    work(clerk, 30)
    assert clerk.missing(nodes) == []
    ledger.applies = False
    work(clerk, 1)
    assert len(clerk.missing(nodes)) == 1


@pytest.mark.parametrize("lost", ["setting", "removal"])
def test_later_changes_do_not_hide_a_lost_one(lost: str) -> None:
    ledger = Ledger()
    clerk, nodes = clerk_of(ledger)
    if lost == "removal":
        clerk._change("clerk0_0", nodes[0])
    ledger.applies = False
    clerk._change("clerk0_0", nodes[0])
    ledger.applies = True
    work(clerk, 500)
    assert [told.split()[0] for told in clerk.missing(nodes)] == ["clerk0_0"]


def test_no_quorum_promises_that_nothing_happened() -> None:
    ledger = Ledger(fails=NoQuorumError("nobody leads"))
    clerk, nodes = clerk_of(ledger)
    work(clerk, 1)
    assert len(clerk.missing(nodes)) == 1, "and yet it did"


@pytest.mark.parametrize("applies", [True, False])
def test_a_change_without_an_answer_is_taken_as_the_nodes_have_it(
    applies: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    ledger = Ledger(fails=UnreachableError("the daemon went away"), applies=applies)
    clerk, nodes = clerk_of(ledger)
    work(clerk, 5)
    assert clerk.missing(nodes) == []
    now = time.monotonic()
    monkeypatch.setattr(clerks, "time", SimpleNamespace(monotonic=lambda: now + 2 * clerks.DOUBT_S))
    assert clerk.missing(nodes) == []
    ledger.secrets ^= {"clerk0_0"}
    assert len(clerk.missing(nodes)) == 1, "it is in doubt no more"


def test_a_slope_is_that_of_a_warm_node_and_takes_its_time() -> None:
    def memory(sample: Sample) -> float:
        return sample.memory_mib

    warming = [Sample(at_s, 40 + at_s, 50) for at_s in range(0, int(WARM_S), 60)]
    assert slope_per_hour(warming, memory) is None
    warm = [Sample(WARM_S + minute * 60, 600 + minute / 20, 50) for minute in range(60)]
    assert slope_per_hour([*warming, *warm], memory) == pytest.approx(3.0)
    assert slope_per_hour([*warming, *warm[:5]], memory) is None


@pytest.mark.parametrize("leak", [0, 1])
def test_a_replica_that_comes_late_is_no_leak_and_hides_none(leak: int) -> None:
    replicas = [1] * 90 + [2] * 30
    samples = [Sample(at * 60, 40, 27 + 3 * count + leak * at, count) for at, count in enumerate(replicas)]
    assert slope_per_hour(samples, lambda each: each.descriptors, 0.0) == pytest.approx(60 * leak, abs=1e-6)
