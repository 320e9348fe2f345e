"""The refusals that restart a node within its daemon, and those that end the daemon."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from consensus.fsm.encrypted_sqlite import damaged
from consensus.groups import SLOTS
from daemon.cluster.fencing import ResyncRequired
from daemon.config.config import Config
from daemon.config.home import Home
from daemon.local.ready import Ready
from daemon.startup import supervisor
from daemon.startup.supervisor import LIVES_MAX, run_node
from mesh.errors import DamagedError, FailedError, FencedError


@pytest.fixture(autouse=True)
def same_umask() -> Iterator[None]:
    """A node sets its process' own; here it is the tests'."""
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.fixture
def lived(monkeypatch: pytest.MonkeyPatch) -> Callable[..., list[str]]:
    """Have the lives of a node end like this, one after the other; returns the stories they were begun with."""

    def ends(*outcomes: Exception | None) -> list[str]:
        stories: list[str] = []

        async def live(config: Config, home: Home, ready: Ready, learned: object, story: str = "") -> None:
            stories.append(story)
            outcome = outcomes[min(len(stories), len(outcomes)) - 1]
            if outcome is not None:
                raise outcome

        monkeypatch.setattr(supervisor, "_live", live)
        return stories

    return ends


async def test_an_old_memory_is_moved_aside_once_and_told(lived: Callable[..., list[str]], tmp_path: Path) -> None:
    stories = lived(ResyncRequired("it is old"), None)
    await run_node(Config(home=tmp_path / "h", name="n1"))
    first, second = stories
    assert (first, second.startswith("it is old")) == ("", True)
    assert any((tmp_path / "h" / "lost+found").iterdir())


async def test_a_memory_that_is_refused_anew_has_a_double(lived: Callable[..., list[str]], tmp_path: Path) -> None:
    lived(ResyncRequired("it is old"))
    with pytest.raises(FencedError, match="rejected repeatedly"):
        await run_node(Config(home=tmp_path / "h", name="n1"))


async def test_what_was_learnt_from_one_left_behind_is_learnt_again(
    lived: Callable[..., list[str]], tmp_path: Path
) -> None:
    given_up = ResyncRequired("it belongs to an epoch that was given up", is_abandoned=True)
    stories = lived(ResyncRequired("it is old"), given_up, given_up, None)
    await run_node(Config(home=tmp_path / "h", name="n1"))
    assert len(stories) == 4


async def test_not_for_ever(lived: Callable[..., list[str]], tmp_path: Path) -> None:
    stories = lived(ResyncRequired("given up", is_abandoned=True))
    with pytest.raises(FencedError):
        await run_node(Config(home=tmp_path / "h", name="n1"))
    assert len(stories) == LIVES_MAX


class Robbed:
    """A node whose home is removed, or unmounted, while it runs."""

    def __init__(self, config: Config, home: Home, *others: object) -> None:
        self._home = home

    async def run(self, learned: object) -> None:
        shutil.rmtree(self._home.root)
        raise ExceptionGroup("of a nursery", [FileNotFoundError(2, "No such file or directory")])


async def test_a_home_that_is_taken_away_is_told_in_words(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("daemon.startup.node.Node", Robbed)
    with pytest.raises(FailedError, match="h is missing"):
        await run_node(Config(home=tmp_path / "h", name="n1"))


@pytest.mark.parametrize("is_long", [False, True])
async def test_damage_ends_the_last_life_for_good_unless_that_was_long(
    lived: Callable[..., list[str]], monkeypatch: pytest.MonkeyPatch, tmp_path: Path, is_long: bool
) -> None:
    stories = lived(*[DamagedError("a page is bad", code=supervisor.PART_DAMAGED)] * (LIVES_MAX + 1), None)

    def monotonic() -> float:
        return supervisor.LONG_LIFE_S + 1 if is_long and len(stories) > LIVES_MAX else 0.0

    monkeypatch.setattr(supervisor, "time", SimpleNamespace(monotonic=monotonic))
    monkeypatch.setattr(supervisor, "has_trusted_peers", lambda home: True)
    with nullcontext() if is_long else pytest.raises(DamagedError):
        await run_node(Config(home=tmp_path / "h", name="n1"))
    assert len(stories) == LIVES_MAX + 1 + is_long


async def test_the_files_of_all_groups_may_be_damaged_at_once(
    lived: Callable[..., list[str]], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    stories = lived(*[damaged(f"parts/files.{slot}", "a page is bad") for slot in SLOTS], None)
    monkeypatch.setattr(supervisor, "has_trusted_peers", lambda home: True)
    await run_node(Config(home=tmp_path / "h", name="n1"))
    assert len(stories) == len(SLOTS) + 1
