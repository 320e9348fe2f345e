"""Hosted members in the ledger: admission, snapshots, removal, reaping and storage."""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features.hosted import HOSTED_LEVEL, AdmitHosted, SetListed, for_hosted
from consensus.ledger.leader_duties import Duties
from consensus.ledger.ledger_entries import ChangeMember, Done, RaiseFeatureLevel, RemoveMember, Result
from consensus.ledger.ledger_facts import SNAPSHOT, Snapshot
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import HostedNode
from storage.replication.placement import untrusted_in
from tests.unit.consensus.test_leader_duties import MAKER, ME, plan
from tests.unit.consensus.test_ledger_state import Script, code, member

RECORD = HostedNode("manual", "", "https://a.example", sleeps=False, diskless=True, listed=(ME,))
HOSTED = member(2).node_id


def upgraded() -> Script:
    script = Script(founder=replace(member(1), feature_level=HOSTED_LEVEL))
    assert script.say(RaiseFeatureLevel(HOSTED_LEVEL)) == Done(str(HOSTED_LEVEL))
    return script


def admit(script: Script, number: int = 2, record: HostedNode = RECORD, name: str = "") -> Result:
    return script.say(for_hosted(AdmitHosted(member(number, name), record)))


def test_one_entry_admits_an_untrusted_member_and_marks_it_hosted() -> None:
    script = upgraded()
    assert admit(script) == Done("node2")
    admitted = script.state.members[HOSTED]
    assert (admitted.trusted, admitted.may_vote, admitted.may_invite, admitted.seen_alive) == (False,) * 4
    assert script.state.hosted == {HOSTED: RECORD}
    assert script.state.members_at == script.state.applied


def test_a_mesh_below_the_level_refuses_and_keeps_its_plain_snapshot() -> None:
    script = Script()
    assert code(admit(script)) == "upgrade-needed"
    assert HOSTED not in script.state.members
    assert isinstance(SNAPSHOT.decode(script.state.snapshot()), Snapshot)


def test_a_url_belongs_to_one_member_until_that_member_is_removed() -> None:
    script = upgraded()
    admit(script, name="web")
    assert code(admit(script, 3)) == "hosted.exists"
    script.say(RemoveMember(HOSTED, ""))
    assert not script.state.hosted
    assert code(admit(script, 2)) == "invite.key"
    assert admit(script, 3, name="web") == Done("web-2")


def test_an_existing_member_cannot_be_turned_into_a_hosted_one() -> None:
    script = upgraded()
    assert code(admit(script, 1)) == "invite.key"
    assert script.state.members[ME].trusted


def test_a_member_that_may_not_invite_cannot_add_a_hosted_node() -> None:
    script = upgraded()
    script.say(ChangeMember(ME, None, None, None, False, None, None, None, None))
    assert code(admit(script)) == "invite.issuer"


def test_the_record_survives_a_snapshot_with_its_reported_list() -> None:
    script = upgraded()
    admit(script)
    listed = (ME, member(3).node_id)
    assert script.say(for_hosted(SetListed(HOSTED, listed))) == Done("")
    assert code(script.say(for_hosted(SetListed(ME, listed)))) == "not-found"
    restored = LedgerState()
    restored.restore(script.state.snapshot())
    assert restored.hosted == {HOSTED: replace(RECORD, listed=listed)}
    assert restored.digest() == script.state.digest()
    restored.restore(upgraded().state.snapshot())
    assert not restored.hosted


def test_a_hosted_member_that_was_never_seen_is_reaped_after_an_hour() -> None:
    script, duties = upgraded(), Duties(ME, MAKER)
    admit(script)

    def reaped(now: float) -> list[str]:
        return [entry.node_id for entry in plan(duties, script.state, now).entries if isinstance(entry, RemoveMember)]

    assert reaped(0.0) == reaped(3599.0) == []
    assert reaped(3600.0) == [HOSTED]


def test_only_a_hosted_member_with_a_disk_gets_copies_of_files() -> None:
    script = upgraded()
    admit(script)
    admit(script, 3, replace(RECORD, url="https://b.example", diskless=False))
    assert [holder.node_id for holder in untrusted_in(script.state)] == [member(3).node_id]
