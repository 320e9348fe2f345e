"""Rotation against the doubles of Railway, Fly.io and Vercel, with the real vault on a ledger in memory."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from daemon.providers import rotation as workflow
from daemon.providers.keeper.notices import due_ms, rotation_warnings
from daemon.providers.login import log_in_with_token, open_session
from daemon.providers.login_end import log_out
from daemon.providers.vault import create_vault, open_as_keeper
from mesh.errors import ConflictError, FreecloudError, OutcomeUnknown, RefusedError, UsageError
from scheduler.providers import api
from scheduler.providers.catalog import open_adapter
from scheduler.providers.credential import Credential
from tests.providers.double import DROP, cloud
from tests.providers.fly import FlyDouble
from tests.providers.railway import RailwayDouble
from tests.providers.render import RenderDouble
from tests.providers.vercel import VercelDouble
from tests.unit.providers.vault_node import PASSPHRASE, NodeDouble, node, seed

DAY_MS = 24 * 3600 * 1000
START_MS = 1_800_000_000_000
DOUBLES = {each.provider: each for each in (RailwayDouble, FlyDouble, VercelDouble, RenderDouble)}
CREATE = {"railway": "apiTokenCreate", "fly": "createLimitedAccessToken", "vercel": "POST /v3/user/tokens"}


class Killed(BaseException):
    """Ends a run as SIGKILL would: no handler catches it."""


class World:
    """One provider and a vault with its login, on a virtual clock. `at_step` runs before and after each effect."""

    def __init__(self, double: Any) -> None:
        self.double, self.name, self.now_ms = double, double.provider, START_MS
        self.node = NodeDouble()
        self.vault = create_vault(self.node, PASSPHRASE)
        self.at_step: Callable[[], None] = lambda: None
        self.node.before_write = self.node.after_write = lambda: self.at_step()
        self.first = double.token
        self.log_in()

    def log_in(self, **changes: Any) -> None:
        """Start again on day 0, with only the first token."""
        self.at_step, self.now_ms = lambda: None, START_MS
        self.double.tokens.clear()
        self.double.tokens.add(self.first)
        if revision := self.vault.revision(self.name):
            self.vault.delete(self.name, revision)
        entry = log_in_with_token(self.vault, self.name, self.first)
        self.vault.write(replace(entry.credential, issued_ms=START_MS, **changes), entry.revision)

    @property
    def credential(self) -> Credential:
        return self.vault.read(self.name).credential

    @property
    def is_due(self) -> bool:
        due = due_ms(self.node.state, self.node.state.vault.entries[self.name])
        return due is not None and due <= self.now_ms

    def warnings(self) -> str:
        return "\n".join(rotation_warnings(self.node.state, self.now_ms))

    def rotate(self, vault: Any = None, **options: Any) -> Any:
        vault = vault or self.vault
        return workflow.rotate(vault, self.name, progress=lambda text: None, clock=lambda: self.now_ms, **options)

    def interrupt(self, step: int, action: Callable[[], object]) -> list[bool]:
        """Run an action at one step of the next run. The returned list is empty until that happens."""
        steps, reached = itertools.count(), []

        def at_step() -> None:
            if next(steps) == step:
                self.at_step = lambda: None
                reached.append(True)
                action()

        self.at_step = at_step
        return reached

    def assert_works(self) -> None:
        self.at_step = lambda: None
        assert open_adapter(self.name, lambda: self.credential.token).whoami().name

    def assert_rotated(self) -> None:
        self.assert_works()
        unrevokable = {self.first} if self.name == "fly" and self.first not in self.double.issued else set()
        assert self.double.tokens == {self.credential.token} | unrevokable
        assert self.credential.token != self.first
        assert not self.is_due


def kill() -> None:
    raise Killed


@pytest.fixture
def make(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str], World]]:
    def make_world(provider: str) -> World:
        double = made.add(DOUBLES[provider])
        for name, value in made.environment().items():
            monkeypatch.setenv(name, value)
        world, send = World(double), api.ProviderApi._send

        def sending(self: Any, *arguments: Any) -> Any:
            reply = send(self, *arguments)
            world.at_step()
            return reply

        monkeypatch.setattr(api.ProviderApi, "_send", sending)
        return world

    monkeypatch.setattr(api, "pause", lambda seconds: None)
    monkeypatch.setattr(workflow, "VERIFY_PAUSES_S", (0,))
    with cloud(tmp_path, run_nodes=False) as made:
        yield make_world


@pytest.mark.parametrize("provider", ["vercel", "railway", pytest.param("fly", marks=pytest.mark.nightly)])
def test_rotation_on_day_30_survives_a_kill_at_each_step(make: Any, provider: str) -> None:
    world, states = make(provider), set()
    for step in itertools.count():
        world.log_in()
        world.now_ms += 30 * DAY_MS - 1
        assert not world.is_due
        world.now_ms += 1
        assert world.is_due
        reached = world.interrupt(step, kill)
        try:
            world.rotate()
        except Killed:
            world.assert_works()
            states.add(world.credential.rotation)
            if world.is_due:
                world.rotate()
        world.assert_rotated()
        if not reached:
            break
    assert states == {"auto", "creating", "verifying", "revoking"}


@pytest.mark.parametrize("provider", ["vercel", pytest.param("railway", marks=pytest.mark.nightly)])
@pytest.mark.parametrize("second_is_killed", [False, pytest.param(True, marks=pytest.mark.nightly)])
def test_a_second_rotator_at_each_step_never_revokes_the_live_token(
    make: Any, provider: str, second_is_killed: bool
) -> None:
    world = make(provider)

    def second() -> None:
        if second_is_killed:
            world.interrupt(step // 2 + 2, kill)
        try:
            world.rotate(open_as_keeper(world.node, seed(2)), if_issued_ms=START_MS)
        except Killed:
            world.assert_works()
        world.at_step = lambda: None

    for step in itertools.count():
        world.log_in()
        world.vault.allow(provider, node(2).name)
        world.now_ms += 30 * DAY_MS
        reached = world.interrupt(step, second)
        try:
            world.rotate()
        except ConflictError:
            assert second_is_killed
            world.assert_works()
            world.rotate()
        world.assert_rotated()
        if not reached:
            break
    assert step > 8


@pytest.mark.parametrize("provider", CREATE)
def test_lost_responses_to_create_leave_at_most_one_unused_token(make: Any, provider: str) -> None:
    world = make(provider)
    world.double.fail(CREATE[provider], DROP, times=3, after=True)
    for _ in range(3):
        with pytest.raises(OutcomeUnknown):
            world.rotate()
        assert len(world.double.tokens) == 2
    assert "is not finished" in world.warnings()
    world.rotate()
    world.assert_rotated()


def test_tokens_of_the_user_and_of_other_meshes_are_left_alone(make: Any) -> None:
    world = make("railway")
    names = ("ci", "freecloud", "freecloud-0123456789ab-1-01234567")
    others = {world.double.add_token(name) for name in names}
    for _ in range(3):
        world.now_ms += 30 * DAY_MS
        assert world.rotate() == {"provider": "railway", "outcome": "rotated", "notices": []}
        assert world.double.tokens == others | {world.credential.token}


def test_a_session_survives_a_rotation_while_its_request_is_on_the_way(make: Any, monkeypatch: Any) -> None:
    for provider in ("railway", "vercel"):
        world = make(provider)
        session, send = open_session(world.vault, provider), api.ProviderApi._send

        def late(self: Any, *arguments: Any, world: World = world, send: Any = send) -> Any:
            monkeypatch.setattr(api.ProviderApi, "_send", send)
            world.rotate()
            return send(self, *arguments)

        monkeypatch.setattr(api.ProviderApi, "_send", late)
        assert session.adapter.whoami().name == world.credential.account
        world.assert_rotated()


def test_a_token_without_an_id_is_reported_until_the_user_has_seen_that(make: Any) -> None:
    world = make("fly")
    assert "still valid" in world.rotate(is_attended=False)["notices"][0]
    assert "previous Fly.io token is still valid" in world.warnings()
    workflow.acknowledge_leftover(world.vault, "fly")
    assert not world.warnings()


def test_a_token_that_may_not_create_tokens_makes_status_ask_for_a_new_one(make: Any) -> None:
    world = make("fly")
    world.now_ms += 30 * DAY_MS
    world.rotate()
    world.now_ms += 31 * DAY_MS
    with pytest.raises(RefusedError) as raised:
        world.rotate()
    assert raised.value.stable_code == "rotation.manual"
    world.assert_works()
    assert "31 days old; create a new token" in world.warnings()
    assert world.rotate(if_issued_ms=world.credential.issued_ms)["outcome"] == "unchanged"
    ours, new = world.credential.token, world.double.add_token("by hand")
    assert workflow.replace_token(world.vault, "fly", new)["notices"] == []
    assert (world.credential.token, world.credential.rotation) == (new, "auto")
    assert ours not in world.double.tokens


def test_a_new_token_that_does_not_work_is_revoked_and_the_old_one_stays(make: Any) -> None:
    world = make("vercel")
    world.double.fail("GET /v2/user", 401, skip=1, times=2)
    with pytest.raises(RefusedError, match="does not work"):
        world.rotate()
    assert world.double.tokens == {world.first} == {world.credential.token}


def test_a_revoked_token_is_reported_and_changes_nothing(make: Any) -> None:
    world = make("railway")
    before = world.credential
    world.double.tokens.clear()
    with pytest.raises(RefusedError) as raised:
        world.rotate()
    assert (raised.value.stable_code, world.credential) == ("provider.unauthorized", before)


def test_an_opted_out_token_is_never_due_and_never_revoked(make: Any) -> None:
    world = make("railway")
    world.log_in(rotation="off")
    world.now_ms += 400 * DAY_MS
    assert not world.warnings()
    assert world.rotate(if_issued_ms=START_MS)["outcome"] == "unchanged"
    assert "still valid" in world.rotate()["notices"][0]
    assert world.double.tokens == {world.first, world.credential.token}


@pytest.mark.parametrize("state", ["auto", "verifying", "revoking"])
def test_no_token_that_a_removed_keeper_could_read_stays_valid(make: Any, state: str) -> None:
    world = make("vercel")
    world.vault.allow("vercel", node(2).name)
    if state != "auto":
        world.at_step = lambda: kill() if world.node.state.vault.entries["vercel"].rotation == state else None
        with pytest.raises(Killed):
            world.rotate(open_as_keeper(world.node, seed(2)))
        world.at_step = lambda: None
    known = set(world.double.tokens)
    world.node.remove(2)
    assert "a former keeper could read" in world.warnings()
    world.rotate()
    world.assert_rotated()
    assert not known & world.double.tokens


def test_a_logout_during_a_rotation_revokes_the_new_token(make: Any, monkeypatch: Any) -> None:
    world = make("railway")
    monkeypatch.setattr("daemon.providers.login_end.dependents", lambda client, provider: "")
    world.double.fail(CREATE["railway"], DROP, after=True)
    with pytest.raises(OutcomeUnknown):
        world.rotate()
    log_out(world.node, world.vault, "railway")
    assert world.double.tokens == {world.first}


def test_render_takes_only_a_new_and_working_token_from_the_user(make: Any) -> None:
    world = make("render")
    world.now_ms += 30 * DAY_MS
    assert "`freecloud vault rotate render --token -`" in world.warnings()
    with pytest.raises(RefusedError, match="cannot create tokens"):
        world.rotate()
    with pytest.raises(UsageError, match="stored now"):
        workflow.replace_token(world.vault, "render", world.first)
    with pytest.raises(FreecloudError, match="wrong, expired or revoked"):
        workflow.replace_token(world.vault, "render", "rnd_mistyped")
    assert world.credential.token == world.first
    world.double.tokens.add("rnd_second")
    assert "delete it at" in workflow.replace_token(world.vault, "render", "rnd_second\r\n")["notices"][0]
    assert world.credential.token == "rnd_second"
