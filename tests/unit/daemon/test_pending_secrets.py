"""The values that each release of an app gets, on a real ledger state with real encryption."""

from __future__ import annotations

import json
from dataclasses import replace
from functools import partial
from math import inf
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ledger.ledger_entries import Entry, PutRelease, PutSecret, RemoveApp, SetApp
from consensus.ledger.records import Assignment, Release, ReleaseState
from daemon.deploys.removal import secret_names
from daemon.edge.untrusted.order_contents import orders_for
from daemon.secrets.app_secrets import AppSecrets, expand_app_secrets, remove_app_secrets
from daemon.secrets.keys import DATA, KeyHolder, new_generation
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import ConflictError, DamagedError, DeadlineError, ExhaustedError, MissingError
from mesh.security.identity import create_identity
from scheduler.agent.assignments import plan_in
from scheduler.manifest.app_secrets import with_pending_secrets
from scheduler.manifest.manifest import Manifest, encode_manifest
from scheduler.planning.rollout import failed
from tests.unit.consensus.test_ledger_state import member
from tests.unit.daemon.untrusted_mesh import HOSTED, three_members
from tests.unit.scheduler.test_service import LocalLedger

SHOP = Manifest("shop", "serve", hosted=True)
OLD, NEW = {"MODE": "old"}, {"MODE": "new", "EXTRA": "1"}


class Shop:
    """An app whose rollouts end as the test says."""

    def __init__(self, folder: Path) -> None:
        self.identity = create_identity(folder)
        self.ledger: Any = LocalLedger()
        self.state = self.ledger.state
        self.state._facts.keys.clear()
        self.sealed = SealedSecrets(self.ledger, KeyHolder(self.identity))
        self.store = AppSecrets(self.ledger, self.sealed)
        self.rotate_key(1)

    def rotate_key(self, generation: int) -> None:
        me = replace(member(1), node_id=self.identity.node_id, public_key=self.identity.public_key)
        self.state._facts.keys[DATA, generation] = new_generation(DATA, generation, {me.node_id: me}, 1)
        for record in list(self.state.secrets.values()):
            fresh = self.sealed.reseal(record)
            assert fresh is not None
            self.ledger.script.say(PutSecret(fresh, record.mark))
        self.state._facts.keys.pop((DATA, generation - 1), None)

    async def deploy(self, **values: str) -> None:
        await self.store.stage("shop", values, deadline=inf)
        await self.release()

    async def deploy_compose(self, **values: str) -> None:
        await self.store.stage_compose("shop", values, deadline=inf)
        await self.release()

    async def release(self) -> None:
        number = 1 + max((number for _, number in self.state.releases), default=0)
        manifest = encode_manifest(with_pending_secrets(SHOP, self.state.secrets))
        await self.ledger.propose(PutRelease(Release("shop", number, "", 1, manifest, "", 0, ()), 1), deadline=inf)

    def succeed(self) -> None:
        app = self.state.apps["shop"]
        self.ledger.script.say(SetApp(app.current, replace(app, state=ReleaseState.STABLE)))

    def fail(self) -> None:
        self.ledger.script.say(failed(self.state.apps["shop"], SHOP, "crashed", can_return=True))

    def values(self, release: int) -> dict[str, str]:
        plan = plan_in(self.state, Assignment("shop-1", "shop", release, HOSTED, 1, 0, ""))
        return expand_app_secrets({name: self.sealed.plain(name).decode() for name in plan.secrets})


@pytest.fixture
def shop(tmp_path: Path) -> Shop:
    """Release 1 is stable, and release 2 is being rolled out with one changed and one new value."""
    made = Shop(tmp_path)
    trio.run(partial(made.deploy, **OLD))
    made.succeed()
    trio.run(partial(made.deploy, **NEW))
    return made


async def test_values_of_a_failed_deploy_wait_for_the_next_one(shop: Shop) -> None:
    assert (shop.values(1), shop.values(2)) == (OLD, NEW)
    shop.fail()
    shop.succeed()  # the rollback
    shop.rotate_key(2)
    await shop.store.promote("shop", deadline=inf)
    assert (shop.values(1), shop.store.pending("shop")) == (OLD, ["EXTRA", "MODE"])
    await shop.deploy()
    shop.succeed()
    assert (shop.values(3), shop.store.pending("shop")) == (NEW, [])
    await shop.store.promote("shop", deadline=inf)
    assert (shop.values(1), shop.values(3)) == (NEW, NEW)
    assert sorted(shop.state.secrets) == ["earlier-env:shop", "env:shop"]


async def test_the_values_of_an_earlier_release_outlast_a_key_rotation_and_can_be_restored(shop: Shop) -> None:
    first, second = (shop.state.releases["shop", number] for number in (1, 2))
    shop.succeed()
    assert shop.store.earlier(first) == {"MODE": "old", "EXTRA": None}
    await shop.store.promote("shop", deadline=inf)
    shop.rotate_key(2)
    assert (shop.store.earlier(first), shop.store.earlier(second)) == ({"MODE": "old", "EXTRA": None}, {})
    await shop.store.restore("shop", shop.store.earlier(first), deadline=inf)
    assert (shop.values(1), shop.store.earlier(first), shop.store.earlier(second)) == (OLD, {}, NEW)
    await remove_app_secrets(shop.ledger, "shop", deadline=inf)
    assert not shop.state.secrets


async def test_a_release_does_not_get_values_that_came_during_its_rollout(shop: Shop) -> None:
    await shop.store.stage("shop", {"MODE": "old"}, deadline=inf)
    shop.succeed()
    await shop.deploy()
    shop.fail()
    assert (shop.values(2), shop.values(3), shop.store.pending("shop")) == (NEW, NEW | OLD, ["MODE"])


async def test_set_and_remove_reach_every_release_and_outlast_the_rollout(shop: Shop) -> None:
    await shop.store.update("shop", {"MODE": "set"}, deadline=inf)
    assert (shop.values(1), shop.store.pending("shop")) == ({"MODE": "set"}, ["EXTRA"])
    await shop.store.remove("shop", "EXTRA", deadline=inf)
    shop.succeed()
    await shop.store.promote("shop", deadline=inf)
    assert shop.values(1) == shop.values(2) == {"MODE": "set"}


async def test_discarding_keeps_the_stable_values(shop: Shop) -> None:
    with pytest.raises(ConflictError, match="release 2 is being rolled out"):
        await shop.store.discard("shop", None, deadline=inf)
    shop.fail()
    assert await shop.store.discard("shop", "MODE", deadline=inf) == ["MODE"]
    with pytest.raises(MissingError, match="no pending value"):
        await shop.store.discard("shop", "MODE", deadline=inf)
    assert await shop.store.discard("shop", None, deadline=inf) == ["EXTRA"]
    await shop.deploy(OTHER="2")
    assert (shop.values(1), shop.values(2), shop.values(3)) == (OLD, OLD, OLD | {"OTHER": "2"})


async def test_failed_deploys_leave_a_bounded_number_of_records_and_removal_leaves_none(shop: Shop) -> None:
    for attempt in range(20):
        shop.fail()
        await shop.deploy(MODE=str(attempt))
    assert (shop.values(1), shop.store.apps()) == (OLD, ["shop"])
    assert len(shop.state.secrets) <= len(shop.state.releases) + 1
    shop.ledger.script.say(RemoveApp("shop"))
    await remove_app_secrets(shop.ledger, "shop", deadline=inf)
    assert not shop.state.secrets


async def test_the_size_limit_counts_the_values_of_one_release(shop: Shop) -> None:
    await shop.store.update("shop", {"CERT": "a" * 40_000}, deadline=inf)
    await shop.deploy(CERT="b" * 40_000, KEY="c" * 15_000)
    with pytest.raises(ExhaustedError, match="too large"):
        await shop.store.update("shop", {"MORE": "d" * 15_000}, deadline=inf)
    assert (shop.values(1)["CERT"][0], shop.values(3)["CERT"][0]) == ("a", "b")


@pytest.mark.parametrize("entries", range(3))
async def test_an_interrupted_change_leaves_the_stable_release_its_values(shop: Shop, entries: int) -> None:
    shop.succeed()
    propose, last = shop.ledger.propose, shop.state.applied + entries

    async def interrupted(entry: Entry, *, deadline: float) -> Any:
        if shop.state.applied >= last:
            raise DeadlineError("no answer")
        return await propose(entry, deadline=deadline)

    shop.ledger.propose = interrupted
    with pytest.raises(DeadlineError):
        await shop.store.stage("shop", {"MODE": "third"}, deadline=inf)
    assert (shop.values(2), shop.store.pending("shop")) == (NEW, [])
    shop.ledger.propose = propose
    await shop.deploy(MODE="third")
    assert (shop.values(2), shop.values(3)) == (NEW, NEW | {"MODE": "third"})


async def test_a_hosted_node_of_an_older_version_gets_the_values_of_each_release(shop: Shop) -> None:
    state = three_members()
    for table in ("apps", "releases", "secrets"):
        setattr(state._facts, table, getattr(shop.state._facts, table))
    for number in (1, 2):
        state._facts.assignments[f"shop-{number}"] = Assignment(f"shop-{number}", "shop", number, HOSTED, number, 0, "")
    orders = orders_for(state, HOSTED, shop.sealed.plain)
    sent = {name: value.decode() for name, value in orders.secrets}
    assert [expand_app_secrets({name: sent[name] for name in plan.secrets}) for plan in orders.replicas] == [OLD, NEW]


async def test_damaged_secrets_do_not_prevent_a_removal(shop: Shop) -> None:
    assert secret_names(shop.store, "shop") == ["EXTRA", "MODE"]
    record = shop.state.secrets["env:shop"]
    shop.ledger.script.say(PutSecret(replace(record, ciphertext=record.ciphertext[::-1]), record.mark))
    with pytest.raises(DamagedError):
        shop.store.read("shop")
    assert secret_names(shop.store, "shop") == ["(cannot be decrypted)"]
    await remove_app_secrets(shop.ledger, "shop", deadline=inf)
    assert not shop.store.apps()


async def test_a_variable_that_left_the_compose_file_leaves_only_the_new_release(tmp_path: Path) -> None:
    shop = Shop(tmp_path)
    await shop.deploy_compose(KEPT="1", GONE="2")
    shop.succeed()
    await shop.store.update("shop", {"OWN": "3"}, deadline=inf)
    await shop.deploy_compose(KEPT="new")
    first, second = {"KEPT": "1", "GONE": "2", "OWN": "3"}, {"KEPT": "new", "OWN": "3"}
    assert (shop.values(1), shop.values(2), shop.store.pending("shop")) == (first, second, ["GONE", "KEPT"])
    shop.fail()
    shop.succeed()  # the rollback
    assert shop.values(1) == first
    assert not shop.store.would_change("shop", {"KEPT": "1", "GONE": "2"}, since_ms=1 << 60)
    assert shop.store.would_change("shop", {"KEPT": "1"}, since_ms=1 << 60)
    assert shop.store.would_change("shop", {"KEPT": "1", "GONE": "2"}, since_ms=0)  # OWN is newer than the release
    await shop.deploy_compose(KEPT="new")
    shop.succeed()
    await shop.store.promote("shop", deadline=inf)
    assert (shop.values(3), sorted(shop.store.read("shop"))) == (second, ["KEPT", "OWN"])
    assert "GONE" not in shop.sealed.plain("env:shop").decode()


async def test_a_failed_compose_deploy_does_not_cost_the_user_a_secret(tmp_path: Path) -> None:
    shop = Shop(tmp_path)
    await shop.deploy(OWN="mine")
    shop.succeed()
    await shop.deploy_compose(OWN="from the file", EXTRA="1")
    shop.fail()
    await shop.deploy_compose()
    assert shop.values(3) == {"OWN": "mine"}
    assert [len(each) for each in json.loads(shop.sealed.plain("env:shop")).values()] == [2]  # as older nodes read it
