"""The names, owners and destinations of domains that are more than one app's host."""

import pytest

from consensus.ledger.features.domains import AddDomain, for_domains
from consensus.ledger.ledger_state import LedgerState
from daemon.apps.domains.destinations import destinations, redirect_loops
from daemon.apps.domains.ownership import domain_conflict, public_names, reconcile_records
from daemon.edge.gateway.urls import gateway_urls
from daemon.edge.untrusted.order_contents import orders_for
from scheduler.agent.assignments import plan_in
from scheduler.ingress.host_rules import HostRules
from scheduler.ingress.routes import AppMatch, Dashboard, Hooks, HostRedirect, Unrouted
from scheduler.manifest.domain_names import normalize_app_domain
from scheduler.manifest.manifest import Manifest
from tests.unit.apps.domains.test_ownership import Mesh
from tests.unit.consensus.test_ledger_state import code
from tests.unit.daemon.untrusted_mesh import PLAIN, assign, decrypt, three_members

WWW = AddDomain("www.a.example", "", True, "a.example")
HOOKS = AddDomain("git.a.example", "", True, is_hooks=True)

CLOUD = AddDomain("cloud.a.example", "", True, is_dashboard=True, is_inside=True)


def filled() -> Mesh:
    mesh = Mesh()
    mesh.deploy("shop", "domains: [a.example, '*.a.example', b.example/shop]")
    mesh.deploy("api", "domains: [a.example/api]\nhttp: {keep_path: true}")
    for change in (WWW, HOOKS, CLOUD, *reconcile_records(mesh.state)):
        assert code(mesh.say(for_domains(change))) == "done"
    return mesh


def test_a_domain_is_normalized():
    assert normalize_app_domain(" *.Bücher.Example./.well-known/x/ ") == "*.xn--bcher-kva.example/.well-known/x"
    assert normalize_app_domain("a.example/") == "a.example"


@pytest.mark.parametrize(
    "text",
    [
        *("*", "*.com", "a.*.example", "*.*.a.example", "/api", "https://a.example", "a.example:80/api"),
        *(
            f"a.example/{path}"
            for path in ("/", "a//b", "..", "a/./b", "API", "%61", "a?b", "*", ".freecloud", "a" * 200)
        ),
    ],
)
def test_an_invalid_domain_is_refused(text):
    with pytest.raises(ValueError, match=r"\w"):
        normalize_app_domain(text)


def test_each_kind_of_domain_has_its_destination_and_survives_a_snapshot():
    state = filled().state
    assert reconcile_records(state) == []
    assert destinations(state, public_names(state), lambda host: host == "a.example") == {
        "a.example": AppMatch("shop", b"", True),
        "*.a.example": AppMatch("shop", b""),
        "b.example/shop": AppMatch("shop", b"/shop"),
        "a.example/api": AppMatch("api", b"", True),
        "www.a.example": HostRedirect("a.example", "", True, True),
        "git.a.example": Hooks(),
        "cloud.a.example": Dashboard(is_inside=True),
    }
    copy = LedgerState().domains
    copy.restore(state.domains.snapshot())
    assert copy.records == state.domains.records


@pytest.mark.parametrize(
    ("wanted", "problem"),
    [
        (WWW, None),
        (HOOKS, None),
        (CLOUD, None),
        (AddDomain("cloud.a.example", "", True, is_dashboard=True), "serves the dashboard to inside visitors"),
        (AddDomain("cloud.a.example", "", True, is_hooks=True), "serves the dashboard"),
        (AddDomain("cloud.a.example", "shop", False), "serves the dashboard"),
        (AddDomain("cloud.a.example/assets", "shop", False), "serves the dashboard"),
        (AddDomain("git.a.example", "", True, is_dashboard=True), "receives Git webhooks"),
        (AddDomain("b.example", "", True, is_dashboard=True), "b.example/shop belongs to app shop"),
        (AddDomain("www.a.example/api", "api", True), None),
        (AddDomain("a.example/api", "shop", True), "belongs to app api"),
        (AddDomain("www.a.example", "shop", False), "redirects to a.example"),
        (AddDomain("www.a.example", "", True, "b.example"), "redirects to a.example"),
        (AddDomain("www.a.example", "", True, is_hooks=True), "redirects to a.example"),
        (AddDomain("git.a.example/x", "shop", False), "receives Git webhooks"),
        (AddDomain("b.example", "", True, is_hooks=True), "b.example/shop belongs to app shop"),
    ],
)
def test_a_domain_has_one_use_and_a_host_for_webhooks_has_no_other(wanted, problem):
    state = filled().state
    conflict = domain_conflict(state, public_names(state), wanted)
    assert conflict is None if problem is None else problem in conflict.what


def test_neither_a_release_nor_a_racing_request_takes_a_redirects_name():
    mesh = filled()
    mesh.deploy("late", "domains: [www.a.example]")
    assert (public_names(mesh.state)["www.a.example"], reconcile_records(mesh.state)) == ("", [])
    assert "domain.taken" in code(mesh.say(for_domains(AddDomain("www.a.example", "", True, "b.example"))))


def test_a_former_name_of_the_dashboard_goes_to_nothing_but_the_dashboard():
    mesh = filled()
    assert code(mesh.say(for_domains(AddDomain(CLOUD.name, "", True, is_reserved=True)))) == "done"
    mesh.deploy("late", f"domains: [{CLOUD.name}, {CLOUD.name}/login]")  # as after a rollback
    state, names = mesh.state, public_names(mesh.state)
    rules = HostRules(destinations(state, names, lambda host: False))
    assert {rules.find(CLOUD.name, path) for path in (b"/", b"/login/")} == {Unrouted.RESERVED}
    for wanted in (
        AddDomain(CLOUD.name, "shop", True),
        AddDomain(f"{CLOUD.name}/x", "shop", False),
        AddDomain(CLOUD.name, "", True, "a.example"),
    ):
        conflict = domain_conflict(state, names, wanted)
        assert ("is reserved" in conflict.what, "--release" in conflict.hint) == (True, True)
    assert "domain.taken" in code(mesh.say(for_domains(AddDomain(CLOUD.name, "shop", True))))
    assert domain_conflict(state, {CLOUD.name: ""}, CLOUD) is None
    assert code(mesh.say(for_domains(CLOUD))) == "done"
    assert state.domains.records[CLOUD.name].is_dashboard


def test_the_dashboard_at_a_home_network_name_is_for_inside_visitors():
    mesh = Mesh()
    mesh.say(for_domains(AddDomain("cloud.lan", "", True, is_dashboard=True)))
    assert destinations(mesh.state, {"cloud.lan": ""}, lambda host: True) == {"cloud.lan": Dashboard(True, True)}


def test_a_loop_of_redirects_is_found():
    state = filled().state
    names = public_names(state)
    assert redirect_loops(state, names, "a.example", "www.a.example")
    assert redirect_loops(state, names, "*.c.example", "www.c.example")
    assert not redirect_loops(state, names, "c.example", "www.a.example")
    assert not redirect_loops(state, names, "*.example", "b.example/shop")


def test_an_untrusted_gateway_gets_only_whole_hosts_and_health_checks_only_hosts():
    state = three_members()
    domains = ("a.example", "*.b.example", "box.example/shop", "c.example")
    placed = assign(state, Manifest("shop", "run", public=True, domains=domains), PLAIN)
    assign(state, Manifest("admin", "run", domains=("a.example/admin",)), PLAIN)
    assert [app.domains for app in orders_for(state, PLAIN, decrypt).public] == [("c.example",)]
    assert plan_in(state, placed).domains == ("a.example", "www.b.example", "box.example", "c.example")
    assert gateway_urls(state, "shop") == []  # the gateway's host has no /apps/ any more
