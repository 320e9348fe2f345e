"""What nodes say of their unfinished uploads: never less than there may be."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
import trio

from mesh.errors import UnreachableError
from mesh.names import NodeId
from storage.objects.uploads import LATE_S, UPLOAD_S_MAX, Uploads
from storage.replication.chunk_calls import OldestUpload
from tests.unit.storage.fake_files import lone_uploads

pytestmark = pytest.mark.autojump

DAY_S = 86_400.0


async def test_a_start_answers_for_what_the_last_one_may_have_had_under_way() -> None:
    uploads = lone_uploads()
    assert uploads.oldest_s() == UPLOAD_S_MAX
    await trio.sleep(LATE_S - 1)
    assert uploads.oldest_s() == UPLOAD_S_MAX + LATE_S - 1
    await trio.sleep(1)
    assert uploads.oldest_s() == 0


async def test_an_upload_counts_until_the_index_has_it_and_a_failed_one_a_while_longer() -> None:
    uploads = lone_uploads()
    await trio.sleep(DAY_S)
    with uploads.running():
        await trio.sleep(60)
        with uploads.running():
            await trio.sleep(60)
        assert uploads.oldest_s() == 120
    assert uploads.oldest_s() == 0
    with pytest.raises(UnreachableError), uploads.running():
        await trio.sleep(60)
        raise UnreachableError("the answer was lost")
    await trio.sleep(LATE_S - 1)
    assert uploads.oldest_s() == 60 + LATE_S - 1
    await trio.sleep(1)
    assert uploads.oldest_s() == 0


@pytest.mark.nightly
async def test_a_client_whose_uploads_fail_all_day_fills_no_memory() -> None:
    uploads = lone_uploads()
    await trio.sleep(DAY_S)
    for _ in range(1000):
        await trio.sleep(0.001)
        with pytest.raises(UnreachableError), uploads.running():
            raise UnreachableError("the bucket is full")
    assert len(uploads._late) <= 3
    assert uploads.oldest_s() == pytest.approx(0.999, abs=0.01), "the first of them counts"


async def test_who_does_not_answer_may_have_the_oldest_one_there_can_be() -> None:
    answers: dict[NodeId, float] = {NodeId("a" * 52): 100.0, NodeId("b" * 52): 0.0}
    tries = 0

    async def call(node_id: NodeId, *_: object, deadline: float) -> OldestUpload:
        nonlocal tries
        tries += 1
        await trio.lowlevel.checkpoint()
        if node_id not in answers or tries == 1:
            raise UnreachableError("nobody answers")
        return OldestUpload(answers[node_id])

    others: Any = SimpleNamespace(call=call, register=lambda method, handler: None)
    members = list(answers)
    uploads = Uploads(others, others, members=lambda: members, boottime=trio.current_time)
    now = trio.current_time()
    assert await uploads.all_began_after() == now - 100, "a lost answer was asked for again"
    members.append(NodeId("c" * 52))
    now = trio.current_time()
    assert await uploads.all_began_after() == now - UPLOAD_S_MAX - LATE_S


async def test_an_upload_that_fails_before_it_proposes_anything_ends_at_once() -> None:
    nobody: Any = SimpleNamespace(register=lambda method, handler: None)
    uploads = Uploads(nobody, nobody, members=list, boottime=trio.current_time, is_first_start=True)
    with pytest.raises(UnreachableError), uploads.running() as running, running.unproposed():
        await trio.sleep(60)
        raise UnreachableError("the client hung up")
    assert uploads.oldest_s() == 0
    with pytest.raises(UnreachableError), uploads.running() as running:
        with running.unproposed():
            await trio.sleep(60)
        raise UnreachableError("the answer was lost")
    assert uploads.oldest_s() == 60
