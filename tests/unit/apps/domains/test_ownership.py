"""Which app owns which domain, as deploys succeed, fail and collide."""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features.domains import DOMAINS_MAX, AddDomain, DropDomain, NodeSettings, SetNode, for_domains
from consensus.ledger.ledger_entries import PutRelease, RemoveApp, SetApp
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Assignment, Release, ReleaseState
from daemon.apps.domains.ownership import CLAIM_S, PendingClaims, custom_domains, public_names, reconcile_records
from mesh.names import NodeId
from scheduler.agent.assignments import plan_in
from scheduler.manifest.manifest import encode_manifest
from scheduler.manifest.manifest_reader import parse
from tests.unit.consensus.test_ledger_state import Script, code

OLD, NEW, KEPT = "old.example.com", "new.example.com", "kept.example.com"


class Mesh(Script):
    def deploy(self, app: str, line: str = "") -> None:
        text = f"name: {app}\ncommand: run\n{line}"
        number = 1 + max((number for name, number in self.state.releases if name == app), default=0)
        release = Release(app, number, "", 0, encode_manifest(parse(text)), text, 0, ())
        assert code(self.say(PutRelease(release, 1))) == "done"

    def end_rollout(self, name: str, state: ReleaseState = ReleaseState.STABLE, *, back_to: int = 0) -> None:
        app = self.state.apps[name]
        self.say(SetApp(app.current, replace(app, state=state, current=back_to or app.current)))

    def records(self) -> dict[str, str]:
        """Reconcile as the leader does, and return the recorded owners."""
        expected = custom_domains(self.state)
        for change in reconcile_records(self.state):
            assert code(self.say(for_domains(change))) == "done"
        assert reconcile_records(self.state) == []
        assert {name: record.app for name, record in self.state.domains.records.items()} == expected
        return expected


def serving() -> Mesh:
    mesh = Mesh()
    mesh.deploy("shop", f"domains: [{OLD}]")
    mesh.end_rollout("shop")
    assert mesh.records() == {OLD: "shop"}
    return mesh


def test_a_deploy_drops_the_earlier_manifests_domains_only_once_it_is_healthy() -> None:
    mesh = serving()
    mesh.say(for_domains(AddDomain(KEPT, "shop", by_command=True)))
    mesh.deploy("shop", f"domains: [{NEW}]")
    assert mesh.records().keys() == {OLD, NEW, KEPT}
    mesh.end_rollout("shop")
    assert mesh.records().keys() == {NEW, KEPT}


def test_failed_deploys_keep_the_serving_releases_domain() -> None:
    mesh = serving()
    for _ in range(2):
        mesh.deploy("shop", f"domains: [{NEW}]")
        mesh.end_rollout("shop", ReleaseState.FAILED)
        assert OLD in mesh.records()
    mesh.end_rollout("shop", back_to=1)
    assert mesh.records() == {OLD: "shop"}


def test_the_recorded_owner_keeps_a_domain_that_two_manifests_list() -> None:
    mesh = serving()
    mesh.deploy("a-rival", f"domains: [{OLD}]")
    assert mesh.records() == {OLD: "shop"}
    assert code(mesh.say(for_domains(AddDomain(OLD, "a-rival", by_command=True)))) == "domain.taken"
    mesh.say(RemoveApp("shop"))
    assert mesh.records() == {OLD: "a-rival"}


def test_removing_an_app_frees_its_domains_and_empties_the_snapshot() -> None:
    mesh = serving()
    mesh.say(for_domains(AddDomain(KEPT, "shop", by_command=True)))
    copy = LedgerState()
    copy.restore(mesh.state.snapshot())
    assert copy.domains.records == mesh.state.domains.records
    mesh.say(RemoveApp("shop"))
    assert mesh.records() == {}
    assert mesh.state.domains.snapshot() == b""


def test_a_late_drop_does_not_remove_a_domain_that_was_added_by_command_since() -> None:
    mesh = serving()
    late = DropDomain(OLD, mesh.state.domains.records[OLD].index)
    mesh.say(for_domains(AddDomain(OLD, "shop", by_command=True)))
    assert code(mesh.say(for_domains(late))) == "conflict"


def test_the_number_of_domains_is_bounded() -> None:
    mesh = serving()
    for number in range(DOMAINS_MAX - 1):
        mesh.say(for_domains(AddDomain(f"d{number}.example.com", "shop", by_command=True)))
    assert code(mesh.say(for_domains(AddDomain(KEPT, "shop", by_command=True)))) == "limit.domains"
    mesh.deploy("blog", f"domains: [{NEW}]")
    assert len(mesh.records()) == DOMAINS_MAX


def test_a_members_suffix_names_every_web_app_unless_the_name_is_taken() -> None:
    mesh = serving()
    mesh.deploy("mailer", "kind: worker")
    mesh.deploy("old")
    mesh.say(for_domains(SetNode(mesh.founder.node_id, NodeSettings("example.com"))))
    mesh.say(for_domains(SetNode(NodeId("removed"), NodeSettings("example.org"))))
    assert public_names(mesh.state) == {OLD: "shop", "shop.example.com": "shop"}
    mesh.records()
    assert list(mesh.state.domains.nodes) == [mesh.founder.node_id]


def test_a_claim_is_kept_until_it_expires_but_a_domain_that_was_given_up_is_dropped_at_once() -> None:
    mesh, claims = serving(), PendingClaims()

    def dropped(now: float) -> list[str]:
        changes = reconcile_records(mesh.state, claims.observe(mesh.state, now))
        return [change.name for change in changes if isinstance(change, DropDomain)]

    mesh.say(for_domains(AddDomain(NEW, "not-deployed-yet", by_command=False)))
    assert dropped(0) == []
    assert NEW not in public_names(mesh.state)
    mesh.say(RemoveApp("shop"))
    assert dropped(1) == [OLD]
    assert dropped(CLAIM_S) == [OLD, NEW]


def test_health_checks_may_use_every_name_of_the_app_and_none_of_another() -> None:
    mesh = serving()
    mesh.deploy("blog")
    mesh.say(for_domains(AddDomain(KEPT, "blog", by_command=True)))
    mesh.say(for_domains(SetNode(NodeId("n"), NodeSettings(suffix="example.org"))))
    shop, blog = (plan_in(mesh.state, Assignment("r", app, 1, NodeId("n"), 1, 0, "")) for app in ("shop", "blog"))
    assert shop.domains == (OLD, "shop.example.org")
    assert blog.domains == ("blog.localhost", "blog.example.org", KEPT)
