"""Refusals keep their replicated text, and users see it in plain English."""

from __future__ import annotations

from consensus.ledger.ledger_entries import Refused
from consensus.ledger.ledger_facts import conflict
from consensus.proposals.outcomes import Quorum, unanswered_read
from consensus.proposals.refusal_texts import WORDING, error_of, plain
from mesh.errors import Kind, UsageError
from mesh.names import NodeId
from storage.index.index_rules import invalid_bucket_name, not_empty


def test_an_error_is_reworded_and_keeps_its_code_and_kind() -> None:
    error = error_of(invalid_bucket_name("{Big}"))
    assert isinstance(error, UsageError)
    assert (error.stable_code, error.what) == ("usage", "invalid bucket name '{Big}'")
    assert error.why.startswith("use 3 to 63 lowercase letters")


def test_sql_errors_and_unknown_texts_stay_as_they_are() -> None:
    assert error_of(Refused("sql.P0001", Kind.USAGE.value, "there is none", "", "")).what == "there is none"
    assert plain("no object 'there is none' in files") == "no object 'there is none' in files"


def test_no_wording_is_hidden_by_an_earlier_one() -> None:
    for stored, shown in WORDING.items():
        assert plain(stored.replace("{}", "7")) == shown.replace("{}", "7")


def test_a_quorum_without_a_leader_does_not_contradict_itself() -> None:
    one, two = NodeId("a"), NodeId("b")
    assert Quorum((one,), (one,), False, False).text({}).endswith("1 needed, but no leader is elected")
    assert Quorum((one, two), (one,), False, False).text({}).endswith("no response from b), 2 needed")
    assert Quorum((two,), (), False, False).text({}) == "0 of 1 voters reached (no response from b), 1 needed"


def test_a_full_disk_is_blamed_for_a_failed_read_only_if_enough_voters_answer() -> None:
    one, two = NodeId("a"), NodeId("b")
    whole, cut = Quorum((one, two), (one, two), True, False), Quorum((one, two), (one,), False, False)
    assert unanswered_read(whole, {}, is_full=True).what == "this node's disk is full"
    assert unanswered_read(whole, {}, is_full=False).what.startswith("no quorum")
    assert unanswered_read(cut, {}, is_full=True).what.startswith("no quorum")


def test_bucket_refusals_count_correctly_and_give_no_useless_hint() -> None:
    assert error_of(conflict("there is a bucket files already", "")).hint == ""
    assert error_of(not_empty("files", 1, 0)).why == "it contains 1 object"
    assert error_of(not_empty("files", 11, 1)).why == "it contains 11 objects and 1 old version"
