"""What an untrusted node is told, and which orders it follows."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import MagicMock

import msgpack
import pytest

from consensus.ledger.features.postgres_records import Database
from consensus.ledger.records import ReleaseState
from daemon.edge.untrusted.held_orders import HeldOrders
from daemon.edge.untrusted.order_contents import orders_for
from daemon.edge.untrusted.orders import ORDERS, Orders, OrdersVersion, PublicApp
from daemon.edge.untrusted.remote_apps import FETCHES_MAX, RemoteApps
from daemon.sql.replica_secrets import replica_variables
from mesh.errors import DamagedError, ExhaustedError, MissingError, RefusedError, UnavailableError
from mesh.rpc.server import Caller, RpcServer
from scheduler.bundles.transfer import FetchBundle
from scheduler.manifest.manifest import (
    AppKind,
    Autoscaling,
    Http,
    Manifest,
    Stop,
)
from tests.unit.daemon.untrusted_mesh import HOSTED, PLAIN, TRUSTED, assign, decrypt, set_secrets, three_members

SHOP = Manifest("shop", "serve", secrets=("KEY", "database:shop"), hosted=True)
OPEN = Manifest("open", "serve", untrusted=True)


def held() -> HeldOrders:
    return HeldOrders(HOSTED, running_apps=set, on_change=lambda: None)


def test_a_hosted_node_gets_the_secrets_of_its_own_hosted_replicas_only():
    state = three_members()
    set_secrets(state, "KEY", "OTHER", "database:shop", "env:shop", "env:open", "env:elsewhere")
    assign(state, SHOP, HOSTED)
    assign(state, OPEN, HOSTED)
    assign(state, Manifest("elsewhere", "serve", secrets=("OTHER",), hosted=True), TRUSTED)
    orders = orders_for(state, HOSTED, decrypt)
    assert [plan.app for plan in orders.replicas] == ["shop", "open"]
    assert dict(orders.secrets).keys() == {"KEY", "database:shop", "env:shop"}
    assert ORDERS.decode(ORDERS.encode(orders), Orders) == orders
    assert "value of" not in repr(orders)


def test_a_hosted_replica_gets_the_bound_database_as_an_engine():
    state = three_members()
    set_secrets(state, "KEY", "database:shop")
    state.postgres._databases["shop"] = Database("shop", "shop")
    assign(state, SHOP, HOSTED)
    assign(state, SHOP, PLAIN)
    orders = orders_for(state, HOSTED, decrypt)
    values = {name: dict(orders.secrets)[name].decode() for name in orders.replicas[0].secrets}
    assert replica_variables(values, "127.0.0.1:5432")["FREECLOUD_DB_NAME"] == "shop"
    assert orders_for(state, PLAIN, decrypt).secrets == ()


def test_a_node_that_is_not_hosted_gets_no_secret_whatever_is_assigned_to_it():
    state = three_members()
    set_secrets(state, "KEY", "database:shop", "env:open")
    assign(state, SHOP, PLAIN)
    assign(state, Manifest("private", "serve"), PLAIN)
    assign(state, replace(OPEN, secrets=("KEY",)), PLAIN)
    orders = orders_for(state, PLAIN, decrypt)
    assert ([(plan.app, plan.secrets) for plan in orders.replicas], orders.secrets) == ([("open", ())], ())


def test_a_secret_that_is_missing_or_damaged_does_not_hold_back_the_orders():
    def damaged(name: str) -> bytes:
        raise DamagedError("it does not decrypt")

    state = three_members()
    set_secrets(state, "KEY")
    assign(state, SHOP, HOSTED)
    orders = orders_for(state, HOSTED, damaged)
    assert (len(orders.replicas), orders.secrets) == (1, ())


def test_only_public_apps_are_named():
    state = three_members()
    before = assign(state, OPEN, PLAIN)
    assign(state, replace(OPEN, public=True, domains=("open.example",)), PLAIN)
    assign(state, Manifest("private", "serve", domains=("private.example",)), TRUSTED)
    assign(state, Manifest("published", "serve", kind=AppKind.SERVICE, public=True), TRUSTED)
    orders = orders_for(state, PLAIN, decrypt)
    assert orders.public == (PublicApp("open", ("open.example",)),)
    assert orders.private_replicas == (before.replica_id,)


def test_autoscaled_apps_are_named():
    state = three_members()
    assign(state, replace(OPEN, public=True, autoscale=Autoscaling(1, 2, requests=20)), PLAIN)
    orders = orders_for(state, PLAIN, decrypt)
    assert ([plan.app for plan in orders.replicas], orders.autoscaled) == (["open"], ("open",))


def test_orders_are_encoded_in_their_oldest_version_because_nodes_compare_digests():
    state = three_members()
    assign(state, replace(OPEN, stop=Stop("SIGINT", 30.0)), PLAIN)
    encoded = ORDERS.encode_oldest(orders_for(state, PLAIN, decrypt))
    _, version, ([plan], *_) = msgpack.unpackb(encoded)
    assert (version, len(plan)) == (3, 24)
    assert ORDERS.decode(encoded, Orders).replicas[0].stop == Stop("SIGINT", 30.0)


def test_a_gateway_gets_the_http_settings():
    state, http = three_members(), Http(True, 300.0, 1 << 31)
    assign(state, replace(OPEN, public=True, http=http), PLAIN)
    encoded = ORDERS.encode_oldest(orders_for(state, PLAIN, decrypt))
    orders = ORDERS.decode(encoded, Orders)
    expected = ((("open", http),), 300.0, ())
    assert (orders.http, orders.replicas[0].request_timeout_s, orders.private_replicas) == expected


def test_the_highest_epoch_and_index_win():
    state, node = three_members(), held()
    assign(state, OPEN, HOSTED)
    node.accept(OrdersVersion(1, 50, b"a"), orders_for(state, HOSTED, decrypt))
    node.accept(OrdersVersion(1, 49, b"b"), Orders())
    assert list(node.plans) == ["open-1"]
    node.accept(OrdersVersion(2, 10, b"b"), Orders())
    assert (node.plans, node.applied()) == ({}, 50)


def test_a_node_without_a_sandbox_declines_a_second_app():
    state, node = three_members(), held()
    node.one_app = True
    for manifest in (SHOP, OPEN, SHOP):
        assign(state, manifest, HOSTED)
    node.accept(OrdersVersion(1, 50), orders_for(state, HOSTED, decrypt))
    assert (list(node.plans), [plan.replica_id for plan in node.declined]) == (["shop-1", "shop-2"], ["open-1"])


@pytest.mark.autojump
async def test_secrets_come_from_the_orders():
    node = held()
    with pytest.raises(UnavailableError, match="waiting for a trusted node"):
        await node.secrets(("KEY",))
    node.accept(OrdersVersion(1, 1), Orders(secrets=(("KEY", b"k"), ("OTHER", b"o"))))
    assert await node.secrets(("KEY",)) == {"KEY": "k"}
    with pytest.raises(MissingError, match="the secret GONE is not set"):
        await node.secrets(("GONE",))


async def test_an_untrusted_node_fetches_only_its_own_sources_and_few_at_once():
    async def read(bundle: str, *, deadline: float):
        yield bundle.encode()

    state = three_members()
    assign(state, OPEN, PLAIN)
    assign(state, SHOP, HOSTED)
    double = MagicMock()
    ledger, bundles = SimpleNamespace(state=state), SimpleNamespace(read=read)
    apps = RemoteApps(ledger, double, RpcServer(), double, bundles, double, double, double)
    caller = Caller(PLAIN, float("inf"))
    with pytest.raises(RefusedError, match="no replica of this source"):
        await anext(apps._serve_bundle(caller, FetchBundle("shop-source")))
    fetches = [apps._serve_bundle(caller, FetchBundle("open-source")) for _ in range(FETCHES_MAX + 2)]
    for fetch in fetches[:FETCHES_MAX]:
        assert (await anext(fetch)).content == b"open-source"
    with pytest.raises(ExhaustedError):
        await anext(fetches[-2])
    await fetches[0].aclose()
    assert (await anext(fetches[-1])).content == b"open-source"
    for fetch in fetches:
        await fetch.aclose()


def test_a_node_learns_that_an_app_has_only_failed():
    state, node = three_members(), held()
    assign(state, OPEN, HOSTED)
    state._facts.apps["open"] = replace(state.apps["open"], state=ReleaseState.FAILED)
    encoded = ORDERS.encode_oldest(orders_for(state, HOSTED, decrypt))
    node.accept(OrdersVersion(1, 1), ORDERS.decode(encoded, Orders))
    assert node.retry_facts(node.plans["open-1"]).has_only_failed


def test_a_buckets_key_goes_to_a_hosted_node():
    state = three_members()
    set_secrets(state, "s3:app:shop:files")
    assign(state, replace(SHOP, secrets=("s3:app:shop:files",)), HOSTED)
    orders = orders_for(state, HOSTED, decrypt)
    assert (len(orders.replicas), dict(orders.secrets).keys()) == (1, {"s3:app:shop:files"})
