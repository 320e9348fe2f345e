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
from daemon.startup.supervisor import BOOTS_MAX, run_node
from mesh.errors import DamagedError, FailedError, FencedError


@pytest.fixture(autouse=True)
def same_umask() -> Iterator[None]:
    """A node sets its process' own; here it is the tests'."""
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.fixture
def boots(monkeypatch: pytest.MonkeyPatch) -> Callable[..., list[str]]:
    """Make successive boots end with these outcomes. The function returns the notice that each boot was given."""

    def ends(*outcomes: Exception | None) -> list[str]:
        notices: list[str] = []

        async def run_boot(config: Config, home: Home, ready: Ready, learned: object, notice: str = "") -> None:
            notices.append(notice)
            outcome = outcomes[min(len(notices), len(outcomes)) - 1]
            if outcome is not None:
                raise outcome

        monkeypatch.setattr(supervisor, "_run_boot", run_boot)
        return notices

    return ends


async def test_an_old_memory_is_moved_aside_once_and_told(boots: Callable[..., list[str]], tmp_path: Path) -> None:
    notices = boots(ResyncRequired("it is old"), None)
    await run_node(Config(home=tmp_path / "h", name="n1"))
    first, second = notices
    assert (first, second.startswith("it is old")) == ("", True)
    assert any((tmp_path / "h" / "lost+found").iterdir())


async def test_a_memory_that_is_refused_anew_has_a_double(boots: Callable[..., list[str]], tmp_path: Path) -> None:
    boots(ResyncRequired("it is old"))
    with pytest.raises(FencedError, match="rejected repeatedly"):
        await run_node(Config(home=tmp_path / "h", name="n1"))


async def test_what_was_learnt_from_one_left_behind_is_learnt_again(
    boots: Callable[..., list[str]], tmp_path: Path
) -> None:
    given_up = ResyncRequired("it belongs to an epoch that was given up", is_abandoned=True)
    notices = boots(ResyncRequired("it is old"), given_up, given_up, None)
    await run_node(Config(home=tmp_path / "h", name="n1"))
    assert len(notices) == 4


async def test_not_for_ever(boots: Callable[..., list[str]], tmp_path: Path) -> None:
    notices = boots(ResyncRequired("given up", is_abandoned=True))
    with pytest.raises(FencedError):
        await run_node(Config(home=tmp_path / "h", name="n1"))
    assert len(notices) == BOOTS_MAX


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
    boots: Callable[..., list[str]], monkeypatch: pytest.MonkeyPatch, tmp_path: Path, is_long: bool
) -> None:
    notices = boots(*[DamagedError("a page is bad", code=supervisor.PART_DAMAGED)] * (BOOTS_MAX + 1), None)

    def monotonic() -> float:
        return supervisor.STABLE_BOOT_S + 1 if is_long and len(notices) > BOOTS_MAX else 0.0

    monkeypatch.setattr(supervisor, "time", SimpleNamespace(monotonic=monotonic))
    monkeypatch.setattr(supervisor, "has_trusted_peers", lambda home: True)
    with nullcontext() if is_long else pytest.raises(DamagedError):
        await run_node(Config(home=tmp_path / "h", name="n1"))
    assert len(notices) == BOOTS_MAX + 1 + is_long


async def test_the_files_of_all_groups_may_be_damaged_at_once(
    boots: Callable[..., list[str]], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    notices = boots(*[damaged(f"parts/files.{slot}", "a page is bad") for slot in SLOTS], None)
    monkeypatch.setattr(supervisor, "has_trusted_peers", lambda home: True)
    await run_node(Config(home=tmp_path / "h", name="n1"))
    assert len(notices) == len(SLOTS) + 1
