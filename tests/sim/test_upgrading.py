"""Two programs side by side in the simulator, and that what they could get wrong about each other would be noticed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import AbstractContextManager
from unittest.mock import patch

import pytest

from consensus.ledger import apply_credentials
from consensus.log import segments
from consensus.raft.messages import RAFT, Envelope
from storage.objects import service as files
from tests.old_versions import NoHistory
from tests.sim.mixed_versions import TODAY, Program, before_files
from tests.sim.upgrading import upgrade
from tests.tiers import missing_data

pytestmark = pytest.mark.integration

SEEDS = (1, 3)


@pytest.fixture(autouse=True)
def old() -> Program:
    try:
        return before_files()
    except NoHistory as error:
        missing_data(str(error))


def test_the_old_program_is_that_commit_and_has_nothing_of_todays(old: Program) -> None:
    assert old.level == 1 < TODAY.level
    assert "ledger.for-part" not in old.module("consensus.ledger.ledger_entries").LEDGER.kinds()
    for name in (
        "consensus.replica.group",
        "consensus.log.log_store",
        "consensus.raft.raft",
        "gossip.swim",
        "tests.sim.node",
    ):
        homes = {getattr(each, "__module__", "") for each in vars(old.module(name)).values()}
        assert not [home for home in homes if home.startswith(("mesh.", "gossip.", "consensus.", "daemon."))]


@pytest.mark.nightly
def test_a_mesh_is_upgraded_under_faults_and_nothing_diverges() -> None:
    seen = Counter[str]()
    for seed in SEEDS:
        report = upgrade(seed)
        assert not report.failure, f"replay with `python -m tests.sim.upgrading --seed {seed}`"
        seen.update(report.seen)
    assert seen["entries agreed on while mixed"] > 50
    assert seen["files refused"]
    assert seen["looks at which an old node led"]
    assert seen["looks at which a new node led"]


@pytest.mark.nightly
def test_a_seed_tells_the_same_story_each_time() -> None:
    assert upgrade(SEEDS[0]).digest == upgrade(SEEDS[0]).digest


Planting = Callable[[], AbstractContextManager[object]]

PLANTED: dict[str, tuple[Planting, int, str]] = {
    "a new rule that does not wait for its feature level": (
        lambda: patch.object(apply_credentials, "SESSION_LIMIT_LEVEL", 1),
        17,
        "replica-state",
    ),
    "files that do not wait for theirs": (lambda: patch.object(files, "FEATURE_LEVEL", 1), 1, "takes files while"),
    "a message that the old one does not know": (
        lambda: patch.object(RAFT._by_class[Envelope], "encode", lambda message: ["raft.new", 1, []]),
        1,
        "UpgradeNeeded",
    ),
    "a log of another form": (lambda: patch.object(segments, "_SEGMENT_MAGIC", b"fclogse2"), 1, "upgrade-needed"),
}
"""In today's program alone: how, a seed that shows it, and what is said then."""


@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_incompatibility_is_found(bug: str) -> None:
    plant, seed, said = PLANTED[bug]
    with plant():
        assert said in upgrade(seed).failure
