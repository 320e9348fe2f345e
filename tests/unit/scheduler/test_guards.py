"""`http.allow` and `http.password` in a manifest, and across an app's releases."""

from dataclasses import replace

import pytest

from consensus.ledger.records import Release
from daemon.edge.untrusted.order_contents import orders_for
from daemon.providers.sites_source import read_static_app
from mesh.errors import ManifestError, UsageError
from scheduler.images.config import ImageConfig
from scheduler.ingress.guarded_apps import guards_in_force, settings_after_rollback
from scheduler.manifest.drafts import draft_change
from scheduler.manifest.manifest import Guard, decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.settings import settings_of
from scheduler.manifest.with_image import with_images
from tests.unit.daemon.untrusted_mesh import PLAIN, TRUSTED, assign, decrypt, three_members

APP, IMAGE = "name: shop\ncommand: run\n", "name: shop\nimage: shop:1\ncommand: run\nhttp: {allow: inside}\n"
BOTH = APP + "http: {allow: [inside, 10.1.2.3/8, '2001:DB8::1'], password: KEY}"


def test_the_rules_are_read_stored_and_set():
    manifest = parse(BOTH)
    assert manifest.guard == Guard(("inside", "10.0.0.0/8", "2001:db8::1"), "KEY")
    assert (decode_manifest(encode_manifest(manifest)), manifest.secrets) == (manifest, ())
    base = Release("shop", 1, "", 0, encode_manifest(manifest), BOTH, 0, ())
    assert draft_change(base, {"env.A": "b"}, ()).manifest.guard == manifest.guard
    assert draft_change(base, {"http.allow": settings_of(manifest)["http.allow"]}, ()).manifest.guard == manifest.guard
    assert draft_change(base, {}, ["http.allow"]).manifest.guard == Guard((), "KEY")


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (APP + "http: {allow: []}", "is empty"),
        (APP + "http: {allow: [example.com]}", "invalid entry"),
        (APP + "http: {allow: ['::ffff:10.0.0.1']}", "invalid entry"),
        (APP + "http: {password: true}", "name of a secret"),
        (APP + "http: {password: 'env:shop'}", "name of a secret"),
        (APP + "kind: service\nhttp: {allow: inside}", "does not apply"),
        (APP + "http: {password: KEY}\npublish: [8080]", "cannot publish port 8080"),
        (IMAGE + "publish: [8080]", "cannot publish port 8080"),
        (IMAGE + "port: 3000\npublish: {'127.0.0.1:8080': 3000}", "cannot publish port 8080"),
    ],
)
def test_an_invalid_rule_is_refused(text, problem):
    with pytest.raises(ManifestError, match=problem):
        parse(text)


def test_a_published_port_is_checked_again_when_the_image_has_named_its_own():
    manifest = parse(IMAGE + "publish: {2222: 22, 8080: 3000}")
    assert with_images(manifest, (), ImageConfig("amd64", ports=(9000,)))[0].guard_bypass is None
    assert "port 8080" in with_images(manifest, (), ImageConfig("amd64", ports=(3000,)))[0].guard_bypass.what


@pytest.mark.parametrize("rule", ["allow: inside", "password: KEY"])
def test_a_provider_does_not_drop_a_rule(rule):
    with pytest.raises(UsageError, match="cannot be published"):
        read_static_app(f"name: shop\nruntime: static\nhttp: {{{rule}}}")


def test_a_removed_rule_lasts_as_long_as_the_replicas_behind_it():
    state = three_members()
    old = assign(state, parse(BOTH), TRUSTED)
    assign(state, parse(APP + "http: {allow: 10.0.0.1}"), TRUSTED)
    assert guards_in_force(state) == {"shop": Guard(("10.0.0.1",), "KEY")}
    del state._facts.assignments[old.replica_id]
    assert guards_in_force(state) == {"shop": Guard(("10.0.0.1",))}


@pytest.mark.parametrize(
    ("earlier", "newest", "expected"),
    [
        ("timeout: 5s", "allow: inside, password: KEY", Guard(("inside",), "KEY")),
        ("allow: 10.0.0.0/8", "allow: 10.0.0.1", Guard(("10.0.0.1",))),
        ("allow: 10.0.0.1", "allow: 10.0.0.0/8", Guard(("10.0.0.1",))),
        ("allow: inside, password: KEY", "timeout: 5s", Guard(("inside",), "KEY")),
        ("password: LEAKED", "password: KEY", Guard((), "KEY")),
    ],
)
def test_a_rollback_loosens_nothing(earlier, newest, expected):
    state = three_members()
    assign(state, parse(f"{APP}http: {{{earlier}}}"), TRUSTED)
    del state._facts.assignments[assign(state, parse(f"{APP}http: {{{newest}}}"), TRUSTED).replica_id]
    state._facts.apps["shop"] = replace(state.apps["shop"], current=1)
    assert guards_in_force(state) == {"shop": expected}


@pytest.mark.parametrize("stored", [(), (("http.password", "KEY"),)])
def test_after_a_rollback_a_change_inherits_every_rule_and_a_deploy_the_stored_ones(stored):
    state = three_members()
    assign(state, parse(APP), TRUSTED)
    assign(state, replace(parse(BOTH), stored=stored), TRUSTED)
    assert settings_after_rollback(state, "shop", is_deploy=False) == {}
    state._facts.apps["shop"] = replace(state.apps["shop"], current=1)
    kept = settings_after_rollback(state, "shop", is_deploy=False)
    base = replace(state.releases["shop", 1], manifest_text=APP)
    assert draft_change(base, {"env.A": "b"}, (), kept=kept).manifest.guard == parse(BOTH).guard
    assert settings_after_rollback(state, "shop", is_deploy=True) == dict(stored)


def test_an_untrusted_gateway_serves_no_replica_of_a_guarded_app_and_gets_no_password():
    state, public = three_members(), "\npublic: true\nuntrusted: true\nautoscale: {min: 0, max: 2, requests: 5}"
    replicas = [assign(state, parse(text + public), PLAIN).replica_id for text in (APP, BOTH)]
    orders = orders_for(state, PLAIN, decrypt)
    assert (list(orders.private_replicas), orders.secrets, orders.autoscaled) == (replicas, (), ())
