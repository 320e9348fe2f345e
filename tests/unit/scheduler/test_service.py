"""What a user asks of the scheduler, on a real ledger state and a real store; only the other nodes are imitated."""

from __future__ import annotations

import io
import tarfile
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from math import inf
from pathlib import Path
from typing import cast

import pytest
import trio

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import (
    AddInvite,
    Admit,
    ChangeMember,
    Entry,
    PutSecret,
    RaiseFeatureLevel,
    Refused,
    RotateKey,
    SetApp,
)
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Invite, KeyGeneration, KeyShare, ReleaseState, SecretRecord
from consensus.proposals.outcomes import Committed
from daemon.version import FEATURE_LEVEL
from gossip.members import MemberState
from gossip.record import NodeRecord
from gossip.view import MemberView
from mesh.errors import (
    Kind,
    ManifestError,
    MissingError,
    RefusedError,
    UnavailableError,
    UsageError,
    rebuild,
)
from mesh.names import NodeId
from scheduler.bundles.bundles import SHORT_HEX, BundleStore
from scheduler.bundles.holdings import encode_bitmap, holders_first
from scheduler.bundles.mirror import SourceMirror
from scheduler.bundles.retention import source_shortage
from scheduler.bundles.transfer import BundleExchange
from scheduler.service import DEBT_RETRY_S, Scheduler
from tests.unit.consensus.test_ledger_state import HOUR, NOW, Script, member
from tests.unit.gossip.network import a_record

TEXT = "name: web\ncommand: python app.py\nreplicas: 2\n"


def archive(name: str) -> bytes:
    """A source with one file."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as tar:
        tar.addfile(tarfile.TarInfo(name))
    return packed.getvalue()


class LocalLedger:
    """The real state machine without replication."""

    leader = pair = None

    def __init__(self) -> None:
        self.script = Script()

    @property
    def state(self) -> LedgerState:
        return self.script.state

    def age(self) -> float:
        return 0.0

    async def propose(self, entry: Entry, *, deadline: float) -> Committed:
        result = self.script.say(entry)
        if isinstance(result, Refused):
            raise rebuild(result.code, Kind(result.kind), result.what, result.why, result.hint)
        return Committed(self.state.applied, result.detail)

    async def wait_index(self, index: int, *, deadline: float) -> None:
        assert index <= self.state.applied

    async def read_barrier(self, *, deadline: float) -> int:
        return self.state.applied


class Willing:
    """Other nodes that keep what they are handed, as far as they are named."""

    def __init__(self, *nodes: NodeId) -> None:
        self.nodes = nodes
        self.asked = 0
        self.bundles: list[str] = []
        self.candidates: Sequence[NodeId] = ()

    async def push(
        self, bundle: str, candidates: Sequence[NodeId], count: int, *, deadline: float
    ) -> tuple[NodeId, ...]:
        self.asked += 1
        self.bundles.append(bundle)
        self.candidates = candidates
        return tuple(node for node in candidates if node in self.nodes)[:count]

    async def collect(self, needed: object) -> int:
        return 0


class Setting:
    def __init__(self, folder: Path, *, willing: bool = True) -> None:
        self.ledger = LocalLedger()
        self.me, self.other = self.ledger.script.founder, member(2)
        self.ledger.script.say(AddInvite(Invite("t", b"k" * 32, 1, 0, self.me.node_id, True, (), (), False), HOUR))
        self.ledger.script.say(Admit("t", self.other, ()))
        self.records: dict[NodeId, NodeRecord] = {}
        self.exchange = Willing(*([self.other.node_id] if willing else []))
        self.store = BundleStore(folder / "bundles", b"k" * 32)
        self.scheduler = Scheduler(
            self.me.node_id,
            ledger=cast(Ledger, self.ledger),
            sights=self.sights,
            store=self.store,
            exchange=cast(BundleExchange, self.exchange),
            round_trips=self.round_trips,
            now_ms=lambda: NOW,
        )

    async def round_trips(self, host: NodeId) -> dict[NodeId, float]:
        return {}

    def sights(self) -> dict[NodeId, MemberView]:
        return {
            node: MemberView(node, MemberState.ALIVE, 1, 0.0, self.records.get(node), 0.0, "")
            for node in self.ledger.state.active_members()
            if node != self.me.node_id
        }

    def grow_to(self, members: int) -> None:
        """More members, all alive, that keep what they are handed."""
        invite = Invite("more", b"k" * 32, members, 0, self.me.node_id, True, (), (), False)
        self.ledger.script.say(AddInvite(invite, HOUR))
        for number in range(3, members + 1):
            self.ledger.script.say(Admit("more", member(number), ()))
        self.exchange.nodes = tuple(self.sights())

    def hear_of_copies(self, *holders: NodeId) -> None:
        """These tell by gossip that they have every source that lies here."""
        bundles = tuple(bundle[:SHORT_HEX] for bundle in self.store.list())
        self.records = {holder: a_record(holder, bundles=bundles) for holder in holders}

    async def deploy(self, text: str = TEXT) -> int:
        return (await self.scheduler.deploy(text, source(), deadline=trio.current_time() + 10)).release

    def become_stable(self) -> None:
        app = self.ledger.state.apps["web"]
        self.ledger.script.say(SetApp(app.current, replace(app, state=ReleaseState.STABLE)))


async def source() -> AsyncIterator[bytes]:
    yield archive("app.py")


async def setting_in(folder: Path, *, willing: bool = True) -> Setting:
    setting = Setting(folder, willing=willing)
    await setting.store.open_store()
    return setting


async def test_a_release_names_the_two_nodes_that_have_its_source(tmp_path: Path) -> None:
    setting = await setting_in(tmp_path)
    deployed = await setting.scheduler.deploy(TEXT, source(), deadline=trio.current_time() + 10)
    assert deployed.holders == (setting.me.node_id, setting.other.node_id)
    assert deployed.debts == ()
    assert setting.ledger.state.releases["web", 1].holders == deployed.holders


def test_one_copy_of_a_source_is_enough_only_if_no_other_node_is_trusted() -> None:
    first, second = member(1), member(2)
    hosted = replace(second, trusted=False, may_vote=False)
    for others, shortage in (((), ""), ((hosted,), ""), ((second,), "only one node")):
        assert source_shortage({each.node_id: each for each in (first, *others)}, [first.node_id]) == shortage


async def test_a_source_on_one_node_is_a_debt_that_is_asked_for_with_patience(tmp_path: Path) -> None:
    setting = await setting_in(tmp_path, willing=False)
    deployed = await setting.scheduler.deploy(TEXT, source(), deadline=trio.current_time() + 10)
    assert len(deployed.debts) == len(setting.scheduler.debts("web")) == 1
    before = setting.exchange.asked

    pauses: list[int] = []

    async def wait(until: float) -> None:
        """Return at once every other time, as after an unrelated change."""
        pauses.append(round(until - trio.current_time()))
        if len(pauses) == 12:
            scope.cancel()
        await trio.sleep_until(trio.current_time() if len(pauses) % 2 else until)

    with trio.CancelScope() as scope:
        await setting.scheduler.settle_debts(wait)
    assert pauses[::2] == pauses[1::2] == [2, 4, 8, 16, DEBT_RETRY_S, DEBT_RETRY_S]
    assert setting.exchange.asked == before + 6


@pytest.mark.parametrize(("members", "asked"), [(2, 0), (4, 0), (5, 1)])
async def test_of_five_members_three_have_a_source_as_soon_as_the_second_is_heard_of(
    tmp_path: Path, members: int, asked: int
) -> None:
    setting = await setting_in(tmp_path)
    setting.grow_to(members)
    (_, second) = (await setting.scheduler.deploy(TEXT, source(), deadline=trio.current_time() + 10)).holders
    before = 0

    async def wait(until: float) -> None:
        """The first look knows of no copy yet, and asks; at the second one the copy was heard of."""
        nonlocal before
        if setting.records:
            scope.cancel()
        else:
            before = setting.exchange.asked
            setting.hear_of_copies(second)
        await trio.lowlevel.checkpoint()

    with trio.CancelScope() as scope:
        await setting.scheduler.settle_debts(wait)
    assert setting.me.node_id < second, "the first holder by name sees to it"
    assert setting.exchange.asked == before + asked
    assert not asked or second not in setting.exchange.candidates


async def test_a_release_that_may_be_returned_to_has_its_second_copy_as_well(tmp_path: Path) -> None:
    setting = await setting_in(tmp_path, willing=False)

    async def newer() -> AsyncIterator[bytes]:
        yield archive("newer.py")

    async def wait(until: float) -> None:
        scope.cancel()
        await trio.lowlevel.checkpoint()

    await setting.deploy()
    setting.become_stable()
    await setting.scheduler.deploy(TEXT, newer(), deadline=trio.current_time() + 10)
    setting.exchange.bundles.clear()
    with trio.CancelScope() as scope:
        await setting.scheduler.settle_debts(wait)
    assert sorted(setting.exchange.bundles) == list(setting.store.list())
    assert len(setting.exchange.bundles) == 2


async def test_whoever_lives_is_asked_for_a_source_at_last(tmp_path: Path) -> None:
    """A record tells of so many only: a third copy may be where neither gossip nor the release says so."""
    setting = await setting_in(tmp_path)
    setting.grow_to(5)
    (_, second) = (await setting.scheduler.deploy(TEXT, source(), deadline=trio.current_time() + 10)).holders
    [bundle] = setting.store.list()
    told, *untold = sorted(set(setting.sights()) - {second})
    setting.hear_of_copies(told)
    me, releases = setting.me.node_id, setting.ledger.state.releases
    assert holders_first(me, bundle, releases, setting.sights()) == [told, second, *untold]
    sights = {**setting.sights(), told: replace(setting.sights()[told], state=MemberState.DOWN)}
    assert holders_first(me, bundle, releases, sights) == [second, *untold, told]


async def test_wrong_wishes_are_refused_before_anything_is_proposed(tmp_path: Path) -> None:
    setting = await setting_in(tmp_path)
    soon = trio.current_time() + 10
    with pytest.raises(ManifestError):
        await setting.scheduler.deploy("name: Web", source(), deadline=soon)
    with pytest.raises(MissingError, match="not stored on this node"):
        await setting.scheduler.deploy(TEXT, "0" * 64, deadline=soon)
    with pytest.raises(MissingError, match=r"secret KEY is not set.*whole mesh.*--env-file"):
        await setting.scheduler.deploy(TEXT + "secrets: [KEY]\n", source(), deadline=soon)
    for call in (setting.scheduler.why, setting.scheduler.debts):
        with pytest.raises(MissingError, match="app 'web' not found"):
            call("web")
    assert not setting.ledger.state.apps


@pytest.mark.parametrize(
    ("text", "packed", "why"),
    [
        (TEXT, b"no archive", "neither a .tar.gz nor a .zip"),
        (TEXT, archive("..\\app.py"), "invalid path"),
        (TEXT + "install: requirements.txt\n", archive("app.py"), "requirements.txt not found"),
    ],
    ids=("no archive", "a path outside", "no requirements"),  # an archive holds the time at which it was made
)
async def test_a_source_that_no_node_could_use_is_refused_at_once(
    tmp_path: Path, text: str, packed: bytes, why: str
) -> None:
    setting = await setting_in(tmp_path)

    async def useless() -> AsyncIterator[bytes]:
        yield packed

    with pytest.raises(UsageError, match=why):
        await setting.scheduler.deploy(text, useless(), deadline=trio.current_time() + 10)
    assert not setting.ledger.state.apps


async def test_rollback_returns_to_the_last_stable_release_and_never_to_itself(tmp_path: Path) -> None:
    setting = await setting_in(tmp_path)
    soon = trio.current_time() + 10
    await setting.deploy()
    with pytest.raises(MissingError, match="no earlier stable release"):
        await setting.scheduler.rollback("web", None, deadline=soon)
    setting.become_stable()
    assert await setting.deploy() == 2
    assert await setting.scheduler.rollback("web", None, deadline=soon) == 1
    assert setting.ledger.state.apps["web"].current == 1
    with pytest.raises(RefusedError, match="already running release 1") as refusal:
        await setting.scheduler.rollback("web", 1, deadline=soon)
    assert refusal.value.hint == "choose another release with --to RELEASE"
    with pytest.raises(MissingError, match="release 9 of app web not found"):
        await setting.scheduler.rollback("web", 9, deadline=soon)


async def test_an_exclusive_app_is_not_scaled_above_one(tmp_path: Path) -> None:
    setting = await setting_in(tmp_path)
    await setting.deploy("name: web\ncommand: run\nexclusive: true\n")
    with pytest.raises(UsageError):
        await setting.scheduler.scale("web", 2, deadline=trio.current_time() + 10)


async def test_a_plan_tells_its_steps_and_proposes_nothing(tmp_path: Path) -> None:
    setting = await setting_in(tmp_path)
    report = await setting.scheduler.plan(TEXT, deadline=trio.current_time() + 10)
    assert [step.sign for step in report.steps] == ["~"]
    assert "has not reported its capacity yet" in report.reasons[0]
    assert not setting.ledger.state.apps


async def setting_with_app_kinds(folder: Path) -> Setting:
    setting = await setting_in(folder)
    for node_id in setting.ledger.state.members:
        setting.ledger.script.say(ChangeMember(node_id, None, None, None, None, None, None, None, FEATURE_LEVEL))
    assert not isinstance(setting.ledger.script.say(RaiseFeatureLevel(FEATURE_LEVEL)), Refused)
    return setting


@pytest.mark.parametrize(
    ("scale", "keys", "replicas", "notice"),
    [
        (5, "", 5, ""),
        (5, "replicas: 1", 1, "scaling from 5 to 1 replica, because app.yaml sets `replicas`"),
        (5, "exclusive: true", 1, "scaling from 5 to 1 replica, because the app is exclusive"),
        (0, "", 0, "the app stays at 0 replicas; start it with `freecloud apps scale web --replicas 1`"),
    ],
)
async def test_a_deploy_keeps_the_scale_or_reports_the_change(
    tmp_path: Path, scale: int, keys: str, replicas: int, notice: str
) -> None:
    setting = await setting_in(tmp_path)
    await setting.deploy()
    await setting.scheduler.scale("web", scale, deadline=inf)
    text = f"name: web\ncommand: serve\n{keys}\n"
    planned = [step.text for step in (await setting.scheduler.plan(text, deadline=inf)).steps[1:]]
    deployed = await setting.scheduler.deploy(text, source(), deadline=inf)
    assert (setting.ledger.state.apps["web"].replicas, "".join(deployed.notices)) == (replicas, notice)
    assert planned == list(deployed.notices)


@pytest.mark.parametrize(
    ("owner", "why"),
    [("", "app 'shop' not found"), ("shop", "shop has no database"), ("sharer", "shop uses the database of main")],
)
async def test_only_an_app_with_its_own_database_can_share_it(tmp_path: Path, owner: str, why: str) -> None:
    setting = await setting_with_app_kinds(tmp_path)
    key = KeyGeneration(
        "data", 1, NOW, tuple(KeyShare("data", 1, node, b"k") for node in setting.ledger.state.members), False
    )
    setting.ledger.script.say(RotateKey(key))
    setting.ledger.script.say(PutSecret(SecretRecord("database:main", 1, b"sealed", 0)))
    await setting.deploy("name: main\ncommand: serve\ndatabase: true\n")
    if owner:
        await setting.deploy("name: shop\ncommand: serve\n" + "database: main\n" * (owner == "sharer"))
    with pytest.raises(MissingError) as refused:
        await setting.deploy(TEXT + "database: shop\n")
    assert (refused.value.why, "web" in setting.ledger.state.apps) == (why, False)


async def test_an_app_whose_first_release_command_has_not_succeeded_cannot_be_restarted(tmp_path: Path) -> None:
    setting = await setting_with_app_kinds(tmp_path)
    await setting.deploy(TEXT + "release_command: migrate\n")
    with pytest.raises(RefusedError, match="the release command of release 1 has not succeeded"):
        await setting.scheduler.restart("web", deadline=inf)


async def with_part_time(folder: Path, *, is_me: bool, willing: bool = True) -> Setting:
    """Return a mesh of two, of which this node or the other one is part-time."""
    setting = Setting(folder, willing=willing)
    node = (setting.me if is_me else setting.other).node_id
    assert not isinstance(
        setting.ledger.script.say(ChangeMember(node, None, None, None, None, False, None, None, None)), Refused
    )
    assert setting.ledger.state.members[node].is_part_time
    await setting.store.open_store()
    return setting


async def test_a_deploy_neither_asks_nor_misses_a_part_time_node(tmp_path: Path) -> None:
    setting = await with_part_time(tmp_path, is_me=False)
    deployed = await setting.scheduler.deploy(TEXT, source(), deadline=inf)
    assert not setting.exchange.candidates and deployed.holders == (setting.me.node_id,)
    assert deployed.debts == setting.scheduler.debts("web") == ()


async def test_a_deploy_through_a_part_time_node_needs_a_copy_on_an_always_on_node(tmp_path: Path) -> None:
    setting = await with_part_time(tmp_path, is_me=True, willing=False)
    with pytest.raises(UnavailableError, match="cannot copy the source to an always-on node"):
        await setting.deploy()
    assert not setting.ledger.state.releases
    setting.exchange.nodes = (setting.other.node_id,)
    deployed = await setting.scheduler.deploy(TEXT, source(), deadline=inf)
    assert setting.other.node_id in deployed.holders and deployed.debts == ()


class Lending(Willing):
    """Other nodes that also hand out the source of `source`, once they are reachable."""

    def __init__(self, store: BundleStore, *nodes: NodeId) -> None:
        super().__init__(*nodes)
        self.store, self.is_reachable = store, False

    async def keep(self, bundle: str, holders: Sequence[NodeId], *, deadline: float) -> None:
        if not self.is_reachable:
            raise UnavailableError("no route")
        await self.store.put(source(), expected=None)


@pytest.mark.autojump
async def test_a_part_time_node_reports_a_source_that_it_cannot_fetch_and_tries_again(tmp_path: Path) -> None:
    setting = await with_part_time(tmp_path, is_me=True)
    await setting.deploy()
    (bundle,) = setting.store.list()
    store = MemoryStore()
    exchange = Lending(cast(BundleStore, store), setting.other.node_id)
    store.name = bundle
    mirror = SourceMirror(
        cast(Ledger, setting.ledger),
        cast(BundleStore, store),
        cast(BundleExchange, exchange),
        always_on=lambda: [setting.other.node_id],
        holds=lambda node, bundle: False,
    )
    with trio.move_on_after(10):
        await mirror.run(lambda: True, trio.sleep_until)
    assert "lacks the source of web" in mirror.warning() and mirror.warning().endswith("no route")
    exchange.is_reachable = True
    with trio.move_on_after(600):
        await mirror.run(lambda: True, trio.sleep_until)
    assert store.has(bundle) and not mirror.warning()
    assert exchange.bundles == [bundle], "it is handed to an always-on node once, although gossip does not list it"


class MemoryStore:
    """A double of the store, for one bundle."""

    name, is_here = "", False

    def has(self, bundle: str) -> bool:
        return self.is_here and bundle == self.name

    async def put(self, content: object, expected: object) -> None:
        self.is_here = True


async def test_a_source_that_only_the_bitmap_reports_is_no_missing_copy(tmp_path: Path) -> None:
    setting = await setting_in(tmp_path)
    await setting.deploy()
    other, bundles = setting.other.node_id, setting.store.list()
    assert not setting.scheduler.holds(other, bundles[0])
    setting.records = {other: a_record(other, bundle_bitmap=encode_bitmap(bundles, bundles))}
    assert setting.scheduler.holds(other, bundles[0])
