"""What a node wants applied travels together, and each request is answered for itself."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st

from consensus.ledger.ledger_entries import LEDGER, Done, OpenSession, Proposal, PutSecret
from consensus.ledger.records import SecretRecord
from consensus.proposals.messages import (
    NO_SESSION,
    REQUESTS_BYTES_MAX,
    REQUESTS_MAX,
    Applied,
    NotTaken,
    ProposeRequest,
    ProposeRequests,
    proposal_of,
)
from consensus.proposals.proposals import PROPOSE, batches
from consensus.proposals.proposer import Attempt
from mesh.errors import ProtocolError
from mesh.names import NodeId
from tests.unit.consensus.test_ledger import mesh_of, propose, soon


def attempt(number: int, *, size: int = 10, deadline: float = 5.0) -> Attempt:
    return Attempt(number, NodeId("leader"), ProposeRequest(b"session", number, b"x" * size), deadline)


def numbers(attempts: list[Attempt]) -> list[list[int]]:
    return [[each.number for each in parcel] for parcel in batches(attempts)]


def test_a_parcel_is_bounded_in_number_and_size() -> None:
    assert numbers([attempt(1), attempt(2), attempt(3)]) == [[1, 2, 3]]
    assert [len(parcel) for parcel in numbers([attempt(1)] * (REQUESTS_MAX + 1))] == [REQUESTS_MAX, 1]
    half = REQUESTS_BYTES_MAX // 2
    large = [attempt(1, size=half), attempt(2, size=half), attempt(3), attempt(4, size=4 * half), attempt(5)]
    assert numbers(large) == [[1, 2], [3], [4], [5]]


def test_who_has_more_time_is_not_cut_short_by_who_has_less() -> None:
    assert numbers([attempt(1, deadline=9.0), attempt(2), attempt(3, deadline=9.01), attempt(4)]) == [[2, 4], [1, 3]]


async def test_what_is_proposed_at_one_moment_travels_in_one_call(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with mesh_of(tmp_path, 2, voters=1) as mesh:
        observer = mesh.members[1]
        call, calls = observer.node.peers.call, []

        async def counted(node_id: NodeId, method: Any, request: Any, *, deadline: float) -> Any:
            if method is PROPOSE:
                calls.append(len(request.requests))
            return await call(node_id, method, request, deadline=deadline)

        monkeypatch.setattr(observer.node.peers, "call", counted)
        async with trio.open_nursery() as nursery:
            for number in range(40):
                nursery.start_soon(propose, observer.ledger, f"token-{number}")
        assert len(observer.ledger.state.tokens) == 40
        assert max(calls) > 5
        assert len(calls) < 20


async def test_a_bug_that_is_met_in_the_task_of_who_proposes_ends_the_ledger_and_not_that_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    met_in: list[trio.lowlevel.Task] = []

    def fail() -> None:
        met_in.append(trio.lowlevel.current_task())
        raise KeyError("a bug")

    with pytest.RaisesGroup(KeyError, flatten_subgroups=True):
        async with mesh_of(tmp_path, 1, voters=1) as mesh:
            ledger = mesh.members[0].ledger
            await propose(ledger, "the one before")
            await trio.testing.wait_all_tasks_blocked()
            monkeypatch.setattr(ledger.host, "_perform_outputs", fail)
            try:
                await propose(ledger, "alone")
            except KeyError:
                pytest.fail("whoever proposes would carry on")
    assert met_in[0] is trio.lowlevel.current_task(), "a request that is alone does not wait for the loop's turn"


async def test_one_request_that_nobody_could_read_hurts_no_neighbour(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 2, voters=1) as mesh:
        leader, observer = mesh.members
        good = ProposeRequest(NO_SESSION, 0, LEDGER.encode(OpenSession()))
        bad = ProposeRequest(NO_SESSION, 0, b"\xc1 is nothing")
        no_entry = ProposeRequest(NO_SESSION, 0, LEDGER.encode(Done("")))  # a message, and yet every replica would stop
        too_large = ProposeRequest(NO_SESSION, 0, LEDGER.encode(PutSecret(SecretRecord("s", 1, bytes(1_048_500), 0))))
        asked = ProposeRequests((good, bad, no_entry, too_large, good))
        answered = await observer.node.peers.call(leader.node.id, PROPOSE, asked, deadline=soon())
        first, *refused, last = answered.answers
        assert isinstance(first, Applied) and isinstance(last, Applied)
        assert [isinstance(answer, NotTaken) and answer.is_permanent for answer in refused] == [True] * 3
        with pytest.raises(ProtocolError, match="without a request"):
            await observer.node.peers.call(leader.node.id, PROPOSE, ProposeRequests(()), deadline=soon())


@given(
    proposer=st.text(max_size=40),
    session=st.binary(max_size=300),
    sequence=st.integers(0, 2**63),
    time_ms=st.integers(0, 2**60),
    value=st.binary(max_size=300),
)
def test_what_the_leader_has_read_is_what_every_replica_reads(
    proposer: str, session: bytes, sequence: int, time_ms: int, value: bytes
) -> None:
    entry = PutSecret(SecretRecord("name", 1, value, 0))
    payload, proposal = proposal_of(NodeId(proposer), ProposeRequest(session, sequence, LEDGER.encode(entry)), time_ms)
    assert LEDGER.decode(payload, Proposal) == proposal
    assert LEDGER.encode(proposal) == payload
