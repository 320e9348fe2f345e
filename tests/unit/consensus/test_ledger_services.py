"""The records of services at providers: attempts, admission, leases, deletion and snapshots."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features import services as ledger_services
from consensus.ledger.features.hosted import AdmitHosted, for_hosted
from consensus.ledger.features.services import (
    LEASE_MS,
    SERVICES,
    SERVICES_LEVEL,
    AdmitService,
    BeginDelete,
    ForgetService,
    NodeSource,
    RememberSource,
    ReserveService,
    ServiceChange,
    ServiceRecord,
    for_services,
)
from consensus.ledger.ledger_entries import Done, RaiseFeatureLevel, RemoveMember, Result
from consensus.ledger.ledger_facts import Context
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import HostedNode
from daemon.edge.hosted.notices import hosted_warnings
from tests.unit.consensus.test_ledger_state import Script, code, member

SERVICE = "fc-12345678-web"
HOSTED = HostedNode("render", "srv-1", "https://web.example", sleeps=True, diskless=True)


@pytest.fixture
def script() -> Script:
    script = Script(founder=replace(member(1), feature_level=SERVICES_LEVEL))
    assert script.say(RaiseFeatureLevel(SERVICES_LEVEL)) == Done(str(SERVICES_LEVEL))
    return script


def attempt(script: Script, key: int, name: str = "web") -> ReserveService:
    known = script.state.services.records.get(f"fc-12345678-{name}")
    record = ServiceRecord(
        f"fc-12345678-{name}", name, "render", "tea-1", "me", member(key).node_id, b"", (), NodeSource("image")
    )
    return ReserveService(replace(record, revision=known.revision if known else 0))


def say(script: Script, change: ServiceChange) -> Result:
    return script.say(for_services(change))


def admit(script: Script, key: int) -> Result:
    return say(script, AdmitService(SERVICE, replace(member(key), feature_level=SERVICES_LEVEL), HOSTED))


def test_a_mesh_below_the_level_refuses_and_an_unused_part_has_no_snapshot() -> None:
    script = Script()
    assert code(say(script, attempt(script, 2))) == "upgrade-needed"
    assert script.state.services.snapshot(1) == b""


def test_only_the_newest_attempt_is_admitted(script: Script) -> None:
    stale = attempt(script, 4)
    assert say(script, attempt(script, 2)) == say(script, attempt(script, 3)) == Done("")
    assert code(say(script, stale)) == "service.busy"
    assert "adding web is unfinished" in "".join(hosted_warnings(script.state))
    assert code(admit(script, 2)) == "service.busy"
    assert admit(script, 3) == admit(script, 3) == Done("web")
    assert script.state.hosted == {member(3).node_id: HOSTED}
    assert script.state.members_at == script.state.applied
    assert not script.state.members[member(3).node_id].trusted
    assert code(say(script, attempt(script, 4))) == code(say(script, BeginDelete(SERVICE))) == "service.busy"


def test_the_record_outlives_the_member_and_another_attempt_keeps_the_name(script: Script) -> None:
    say(script, attempt(script, 2))
    admit(script, 2)
    script.say(RemoveMember(member(2).node_id, "never seen alive since it joined"))
    (warning,) = hosted_warnings(script.state)
    assert f"{SERVICE} at Render remains; delete it with `freecloud nodes remove web`" in warning
    say(script, attempt(script, 3))
    assert script.state.services.records[SERVICE].service_id == "srv-1"
    assert admit(script, 3) == Done("web")
    names = [each.name for each in script.state.members.values()]
    assert len(set(names)) == len(names) == 3


def test_a_node_that_took_the_name_meanwhile_keeps_it(script: Script) -> None:
    say(script, attempt(script, 2))
    script.say(for_hosted(AdmitHosted(member(3, "web"), replace(HOSTED, url="https://other.example"))))
    assert f"`freecloud nodes remove {SERVICE}`" in "".join(hosted_warnings(script.state))
    assert admit(script, 2) == Done("web-2")
    assert script.state.services.records[SERVICE].name == "web-2"
    assert code(say(script, attempt(script, 4, "web-2"))) == "hosted.exists"


def test_deleting_voids_an_attempt_and_a_new_attempt_keeps_the_record(script: Script) -> None:
    say(script, attempt(script, 2))
    assert code(say(script, ForgetService(SERVICE))) == "service.busy"
    say(script, BeginDelete(SERVICE))
    assert code(admit(script, 2)) == "not-found"
    say(script, attempt(script, 3))
    assert code(say(script, ForgetService(SERVICE))) == "service.busy"
    say(script, BeginDelete(SERVICE))
    assert say(script, ForgetService(SERVICE)) == say(script, ForgetService(SERVICE)) == Done("")
    assert script.state.services.snapshot(1) == b""


def test_another_node_waits_for_the_lease(script: Script) -> None:
    script.state._facts.members[member(9).node_id] = replace(member(9), trusted=True, may_invite=True)
    say(script, attempt(script, 2))
    began_ms = script.state.services.records[SERVICE].changed_ms

    def through_other(change: ServiceChange, after_ms: int) -> Result:
        context = Context(script.state.applied + 1, 1, began_ms + after_ms, member(9).node_id)
        return script.state.services.run(SERVICES.encode(change), context)

    assert code(through_other(attempt(script, 3), LEASE_MS - 1)) == "service.busy"
    assert code(through_other(BeginDelete(SERVICE), LEASE_MS - 1)) == "service.busy"
    assert through_other(attempt(script, 3), LEASE_MS) == Done("")


def test_the_number_and_the_size_of_records_are_bounded(script: Script, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ledger_services, "SERVICES_MAX", 1)
    say(script, attempt(script, 2))
    assert code(say(script, attempt(script, 3, "other"))) == "limit.services"
    assert code(say(script, RememberSource(NodeSource("x" * 40_000)))) == "limit.services"
    assert say(script, attempt(script, 3)) == Done("")


def test_a_snapshot_restores_the_records_and_one_source_of_each_kind(script: Script) -> None:
    say(script, attempt(script, 2))
    for source in (NodeSource("old"), NodeSource(repo="https://git.example/a"), NodeSource("new")):
        say(script, RememberSource(source))
    restored = LedgerState()
    restored.restore(script.state.snapshot())
    assert restored.services.records == script.state.services.records
    assert restored.services.sources == (NodeSource("new"), NodeSource(repo="https://git.example/a"))
    assert restored.digest() == script.state.digest()
