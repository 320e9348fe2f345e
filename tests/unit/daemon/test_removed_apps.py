"""What a removed app holds, and for how long its record stays, on a real ledger state with real encryption."""

from __future__ import annotations

import os
from dataclasses import replace
from math import inf
from types import SimpleNamespace

import pytest

from consensus.ledger.features.postgres_records import Database
from consensus.ledger.features.replica_sets import Keep, Retired
from consensus.ledger.features.volume_records import AppVolumes, Leftover, RetiredStore, Volume
from consensus.ledger.ledger_entries import RemoveApp
from consensus.ledger.records import Release
from daemon.backup import MARKER
from daemon.deploys.removed import expiry, inventory, records, reuse
from daemon.deploys.removed.holdings import Inventory
from daemon.deploys.removed.records import RemovedApp
from daemon.deploys.removed.tables import AppTables, tables_by_app
from daemon.secrets.app_secrets import Variable, remove_app_secrets
from daemon.secrets.keys import KeyHolder
from query.catalog.definitions import Grant, Role, Schema, Table
from scheduler.manifest.manifest import Installed, encode_manifest
from scheduler.manifest.manifest_reader import parse
from tests.unit.daemon.test_pending_secrets import Shop
from tests.unit.daemon.untrusted_mesh import TRUSTED, assign, set_secrets, three_members

KEY = {"KEY": Variable("secret", 1)}
VALKEY = Installed("shop-redis", "valkey", "Valkey", "8", "", is_own=False)


def manifest(name, keys=""):
    command = "" if "image" in keys else "command: serve\n"
    return parse(f"name: {name}\n{command}{keys}")


def removed(name, keys="", *, secrets=KEY, buckets=()):
    release = Release(name, 1, "", 0, encode_manifest(manifest(name, keys)), "", 0, ())
    return RemovedApp(release, 1, buckets, (), secrets)


def add_volume(state, app):
    state.volumes._apps[app] = AppVolumes(app, TRUSTED, "0" * 16, volumes=(Volume("data", "0" * 16),))


def inventory_of(state, *apps, tables=None, buckets=None):
    return Inventory(state, {each.name: each for each in apps}, tables or {}, buckets or {})


def deletable(found, name, *others):
    return {str(each): each.is_deletable({name, *others}) for each in found.holdings(name)}


def test_apps_that_an_earlier_version_removed_are_found_by_their_data():
    state = three_members()
    assign(state, manifest("running"), TRUSTED)
    for app in ("running", "wiki"):
        add_volume(state, app)
    state.volumes.leftovers = tuple(
        Leftover(app, TRUSTED, "data", "1" * 16, is_kept=app == "aside") for app in ("aside", "discarded")
    )
    state.postgres._databases.update(blog=Database("blog", "blog"), manual=Database("manual", ""))
    tables = {name: AppTables((), frozenset(), can_log_in=name == "user") for name in ("guests", "user")}
    found = inventory_of(state, removed("empty"), tables=tables)
    assert found.removed_apps() == ["aside", "blog", "guests", "wiki"]


def test_a_kept_store_is_part_of_a_removed_apps_data():
    state = three_members()
    stores = (("wiki", Keep.ALWAYS), ("blog", Keep.NO))
    state.volumes._members.retired = tuple(
        RetiredStore(app, "", Retired("1" * 16, TRUSTED, keep)) for app, keep in stores
    )
    assert inventory_of(state).removed_apps() == ["wiki"]
    assert deletable(inventory_of(state), "wiki") == {f"the set-aside files of wiki/store.{'1' * 16}": True}


def test_a_bucket_counts_once_it_has_files_and_stays_for_its_other_users():
    state, shop, blog = three_members(), removed("shop", buckets=("media",)), removed("blog", buckets=("media",))
    assert deletable(inventory_of(state, shop), "shop") == {}
    assert deletable(inventory_of(state, shop, buckets={"media": []}), "shop") == {"the bucket media": True}
    assert deletable(inventory_of(state, shop, buckets={"media": ["a key"]}), "shop") == {"the bucket media": False}
    both = inventory_of(state, shop, blog, buckets={"media": []})
    assert [*deletable(both, "shop").values(), *deletable(both, "shop", "blog").values()] == [False, True]
    assign(state, manifest("other", "bucket: media"), TRUSTED)
    set_secrets(state, "s3:app:other:media")
    assert deletable(inventory_of(state, shop, buckets={"media": []}), "shop") == {"the bucket media": False}


def test_a_database_stays_for_its_other_users_and_an_attached_one_always():
    state, shop = three_members(), removed("shop", "database: {engine: main}")
    set_secrets(state, "database:engine:main")
    assert deletable(inventory_of(state, shop), "shop") == {"its tables in the attached database main": False}
    state.postgres._databases["main"] = Database("main", "")
    assert deletable(inventory_of(state, shop), "shop") == {"the PostgreSQL database main": True}
    assign(state, manifest("report", "database: {engine: main}"), TRUSTED)
    tables = {"shop": AppTables((), frozenset(["app_report"]), can_log_in=False)}
    assert list(deletable(inventory_of(state, shop, tables=tables), "shop").values()) == [False, False]


def test_a_server_is_the_apps_data_until_another_app_uses_it():
    state, shop = three_members(), removed("shop", "redis: true")
    assert deletable(inventory_of(state, shop), "shop") == {}
    assign(state, replace(manifest("shop-redis"), installation=VALKEY), TRUSTED)
    assert deletable(inventory_of(state, shop), "shop") == {"the server shop-redis": True}
    assign(state, manifest("other", "uses: [shop-redis]"), TRUSTED)
    assert deletable(inventory_of(state, shop), "shop") == {"the server shop-redis": False}


def test_a_service_keeps_its_keys_while_its_project_has_data():
    state, keys = three_members(), "image: acme/shop:1\nport: 80\nproject: shop"
    apps = removed("shop-web", keys), removed("shop-db", keys), removed("shop-proxy", keys, secrets={})
    assert inventory_of(state, *apps).removed_apps() == []
    add_volume(state, "shop-db")
    found = inventory_of(state, *apps)
    assert found.removed_apps() == ["shop-db", "shop-web"]
    assert deletable(found, "shop-web") == {"its part of the data of shop-db": False}


def test_tables_belong_to_an_app_by_their_schema_or_their_owner():
    roles = Role(1, "owner", "s"), Role(2, "app_my_shop", ""), Role(3, "app_report", "l", "verifier")
    schemas = Schema(4, 0, "app_my_shop", 2), Schema(5, 0, "public", 1)
    tables = Table(6, 4, "cards", 1, (), grants=(Grant(3, "r", "", 1),)), Table(7, 5, "stray", 2, ())
    found = tables_by_app([*roles, *schemas, *tables, Table(8, 5, "other", 1, ())])
    assert found == {"my-shop": AppTables((("public", "stray"),), frozenset(["app_report"]), can_log_in=False)}


@pytest.fixture
def shop(tmp_path, monkeypatch):
    """An app, and as `services` the parts of a node that records need. The mesh has no tables and no buckets."""
    made = Shop(tmp_path)
    instances = SimpleNamespace(store=SimpleNamespace(applied=0, required_entry=None))
    made.services = SimpleNamespace(ledger=made.ledger, keys=KeyHolder(made.identity), instances=instances)
    for module in (records, expiry, reuse):
        monkeypatch.setattr(module, "change_deadline", lambda core: inf)
    return made


async def remove(shop, **changes):
    await records.write_removed(shop.services, replace(records.record_of_running(shop.services, "shop"), **changes))
    await shop.ledger.propose(RemoveApp("shop"), deadline=inf)
    await remove_app_secrets(shop.ledger, "shop", deadline=inf)


async def names_after_two_looks(shop):
    loop = expiry.Expiry(shop.services)
    await loop.look()
    await loop.look()
    return records.recorded_names(shop.state)


async def test_the_working_value_of_a_secret_is_kept_and_a_value_given_since_wins(shop):
    await shop.deploy(KEY="working", TOKEN="old")
    shop.succeed()
    await shop.deploy(KEY="mistyped", EXTRA="1")
    shop.fail()
    add_volume(shop.state, "shop")
    await remove(shop)
    assert shop.store.read("shop") == {}
    shop.rotate_key(2)
    await shop.store.stage("shop", {"TOKEN": "new"}, deadline=inf)
    await reuse.reclaim_secrets(shop.services, "shop")
    values = {name: each.value for name, each in shop.store.read("shop").items()}
    assert values == {"KEY": "working", "EXTRA": "1", "TOKEN": "new"}


async def test_a_large_record_takes_several_secrets_and_a_damaged_one_is_reported(shop):
    small = removed("shop")
    large = replace(small, release=replace(small.release, manifest_text=os.urandom(70_000).hex()))
    for record, parts in ((large, 2), (small, 1), (large, 2)):
        await records.write_removed(shop.services, record)
        assert (records.read_removed(shop.services, "shop"), len(shop.state.secrets)) == (record, parts)
    del shop.state._facts.secrets["removed:shop:1"]
    assert "of the removed app shop" in records.damage_warnings(shop.services)[0]
    assert await names_after_two_looks(shop) == []


async def test_a_volume_that_is_recorded_after_the_removal_keeps_the_keys(shop):
    await shop.deploy(KEY="secret")
    await remove(shop)
    loop = expiry.Expiry(shop.services)
    await loop.look()
    assert await inventory.find_removed(shop.services, "shop") is None
    add_volume(shop.state, "shop")
    await loop.look()
    assert (await inventory.find_removed(shop.services, "shop")).secrets["KEY"].value == "secret"
    del shop.state.volumes._apps["shop"]
    assert await names_after_two_looks(shop) == []


async def test_a_record_waits_for_an_absent_node_and_for_the_end_of_a_restore(shop, monkeypatch):
    node = SimpleNamespace(state="down", record=None)
    for module in (expiry, inventory):
        monkeypatch.setattr(module, "observed", lambda core, node_id: node)
    await shop.deploy(KEY="secret")
    await remove(shop, nodes=tuple(shop.state.active_members())[:1])
    assert await names_after_two_looks(shop) == ["shop"]
    node.state, left = "alive", [SimpleNamespace(app="shop")]
    for replicas, folders in ((left, []), ([], left)):
        node.record = SimpleNamespace(replicas=replicas, kept_folders=folders)
        assert await names_after_two_looks(shop) == ["shop"]
    node.record = None
    set_secrets(shop.state, MARKER)
    assert await names_after_two_looks(shop) == ["shop"]
    del shop.state._facts.secrets[MARKER]
    assert await names_after_two_looks(shop) == []


async def test_the_record_of_an_existing_app_stays_only_during_its_own_removal(shop):
    await shop.deploy(KEY="secret")
    own = records.record_of_running(shop.services, "shop")
    await records.write_removed(shop.services, own)
    assert await names_after_two_looks(shop) == ["shop"]
    earlier = replace(own.release, created_ms=own.release.created_ms - 1)
    await records.write_removed(shop.services, replace(own, release=earlier))
    assert await names_after_two_looks(shop) == []
