"""The changes that a restarted node reports to the ledger."""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.records import MemberStatus
from daemon.cluster.rejoin import MemberSettings, as_admitted, member_update
from daemon.version import FEATURE_LEVEL
from tests.unit.consensus.test_ledger_state import member

KNOWN = replace(
    member(1), addresses=("10.0.0.1:6700",), zone="cellar", labels=(("disk", "hdd"),), feature_level=FEATURE_LEVEL
)
SAME = MemberSettings(("10.0.0.1:6700",), "cellar", (("disk", "hdd"),))


def test_who_comes_back_as_it_was_says_nothing() -> None:
    assert member_update(KNOWN, SAME) is None
    assert member_update(KNOWN, MemberSettings(("10.0.0.1:6700",))) is None, "what was not set stays as it is"


def test_a_new_address_zone_and_label_are_told_and_other_labels_stay() -> None:
    change = member_update(KNOWN, MemberSettings(("10.0.0.9:6700",), "attic", (("gpu", "yes"),)))
    assert change is not None
    assert (change.addresses, change.zone) == (("10.0.0.9:6700",), "attic")
    assert (change.labels, change.set_labels) == (None, (("gpu", "yes"),))
    assert (change.draining, change.feature_level) == (None, None)


def test_only_a_drain_by_down_ends_with_the_next_start() -> None:
    drained = replace(KNOWN, status=MemberStatus.DRAINING)
    assert member_update(drained, SAME) is None
    change = member_update(drained, replace(SAME, is_back=True))
    assert change is not None and change.draining is False
    assert member_update(KNOWN, replace(SAME, is_back=True)) is None


def test_what_an_invite_grants_goes_before_what_the_joiner_says() -> None:
    assert member_update(KNOWN, as_admitted(MemberSettings(SAME.addresses, "attic", (("disk", "ssd"),)))) is None
