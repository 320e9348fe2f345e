"""Buckets and objects when answers are lost, and when others are quicker."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest
import trio
import trio.testing

from consensus.ledger.ledger_entries import ForPart
from consensus.ledger.ledger_facts import Context
from mesh.errors import (
    ConflictError,
    DeadlineError,
    ExhaustedError,
    FailedError,
    MissingError,
    NoQuorumError,
    OutcomeUnknown,
    UnavailableError,
)
from mesh.names import NodeId
from storage.chunks.chunks import CHUNK_BYTES
from storage.index.index_entries import FILES, DeleteObject, StartHistory
from storage.index.index_tables import open_index
from storage.objects.incoming import Upload
from storage.objects.service import UPLOAD_S_MAX, Files
from tests.unit.storage.fake_files import fake_files

PLAIN = Upload("text/plain")


async def stream(content: bytes) -> AsyncIterator[bytes]:
    yield content


async def ignore(piece: bytes) -> None:
    pass


async def test_a_bucket_that_may_have_been_made_keeps_its_key(tmp_path: Path) -> None:
    """Others find it, and store what only this key opens, before this node hears of it."""
    files, ledger, keys = fake_files(tmp_path)
    ledger.part = open_index(tmp_path / "behind", bytes(32))  # this node's copy is behind
    for part in (ledger.index, ledger.part):
        part.run(FILES.encode(StartHistory()), Context(1, 1, 1, NodeId("a")))
    ledger.applied, ledger.fails = 1, OutcomeUnknown("the answer was lost")
    with pytest.raises(OutcomeUnknown):
        await files.make_bucket("photos", deadline=1)
    ledger.part = ledger.index
    made = files.bucket("photos")
    assert set(keys.known) == {made.bucket_id}
    ledger.fails = None
    with pytest.raises(ConflictError):
        await files.make_bucket("photos", deadline=1)
    assert set(keys.known) == {made.bucket_id}, "the second one's key went"
    await files.remove_bucket("photos", deadline=1)
    assert not keys.known


def test_in_a_mesh_without_buckets_their_names_are_known_without_a_file(tmp_path: Path) -> None:
    """It would cost each node a megabyte, and five descriptors."""
    files, _, _ = fake_files(tmp_path)
    assert files.buckets() == []
    assert not list(tmp_path.rglob("*.state"))


async def test_what_was_stored_is_told_though_it_was_removed_at_once(tmp_path: Path) -> None:
    files, ledger, _ = fake_files(tmp_path)
    await files.make_bucket("photos", deadline=1)
    stored = await files.put("photos", "a", stream(b"one"), PLAIN, change_s=1)
    assert (stored.etag, stored.modified_ms) == ("tag1", files.find("photos", "a").modified_ms)
    propose = ledger.propose

    async def and_remove(entry: ForPart, *, deadline: float) -> object:
        done = await propose(entry, deadline=deadline)
        await propose(ForPart("files", FILES.encode(DeleteObject("photos", "a", ()))), deadline=deadline)
        return done

    ledger.propose = and_remove  # type: ignore[method-assign,assignment]
    stored = await files.put("photos", "a", stream(b"two"), PLAIN, change_s=1)
    assert (stored.etag, stored.modified_ms) == ("tag2", 0)


async def test_an_upload_that_slept_over_its_time_is_not_taken(tmp_path: Path) -> None:
    """The others have gone on, and may have thrown its first pieces away: nothing referred to them."""
    files, ledger, _ = fake_files(tmp_path)
    await files.make_bucket("photos", deadline=1)

    async def slept() -> AsyncIterator[bytes]:
        yield b"before"
        ledger.slept_s += UPLOAD_S_MAX + 1
        yield b"after"

    with pytest.raises(DeadlineError):
        await files.put("photos", "a", slept(), PLAIN, change_s=1)
    assert not files.bucket("photos").objects


async def test_a_node_without_the_key_does_not_say_that_there_is_no_such_object(tmp_path: Path) -> None:
    """Whoever keeps a folder in step would remove his own copy."""
    files, _, keys = fake_files(tmp_path)
    await files.make_bucket("photos", deadline=1)
    stored = await files.put("photos", "a", stream(b"one"), PLAIN, change_s=1)
    keys.known.clear()
    with pytest.raises(UnavailableError):
        await files.read("photos", stored, ignore)


@pytest.mark.autojump
async def test_nobody_is_given_an_old_copy_without_a_word(tmp_path: Path) -> None:
    """Without a leader the answer tells its age; with one that is only slow it would not."""
    files, ledger, _ = fake_files(tmp_path)

    async def barrier(*, deadline: float) -> int:
        await trio.sleep_until(deadline)
        raise NoQuorumError("nobody proved in time to lead")

    ledger.read_barrier = barrier  # type: ignore[method-assign]
    with pytest.raises(UnavailableError):
        await files.refresh("photos", allow_stale=True)
    ledger.leader = None
    assert await files.refresh("photos", allow_stale=True)


async def contents(files: Files, key: str) -> bytes:
    came: list[bytes] = []

    async def emit(piece: bytes) -> None:
        came.append(piece)

    await files.read("photos", files.find("photos", key), emit)
    return b"".join(came)


async def test_what_came_while_a_node_was_removed_lies_under_a_key_that_it_does_not_know(tmp_path: Path) -> None:
    files, _, keys = fake_files(tmp_path)
    await files.make_bucket("photos", deadline=1)
    await files.put("photos", "before", stream(b"one"), PLAIN, change_s=1)

    async def meanwhile() -> AsyncIterator[bytes]:
        yield b"two"
        renewal.append(keys.remove_a_node())

    async def lead() -> None:
        await trio.testing.wait_all_tasks_blocked()
        assert files.bucket("photos").objects == 1, "it waits for the next key"
        keys.renew(renewal[0])

    renewal: list[int] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lead)
        stored = await files.put("photos", "meanwhile", meanwhile(), PLAIN, change_s=60)
    assert (stored.content.generation, stored.etag) == (2, "tag2")
    assert files.bucket("photos").key_counts == ((1, 1), (2, 1))
    assert (await contents(files, "before"), await contents(files, "meanwhile")) == (b"one", b"two")


@pytest.mark.autojump
async def test_without_a_leader_to_replace_the_key_nothing_is_taken(tmp_path: Path) -> None:
    files, _, keys = fake_files(tmp_path)
    await files.make_bucket("photos", deadline=1)
    keys.remove_a_node()
    with pytest.raises(UnavailableError, match="its key is being rotated"):
        await files.put("photos", "a", stream(b"one"), PLAIN, change_s=10)


async def test_who_puts_one_chunk_asks_nobody_before_unless_it_might_be_refused(tmp_path: Path) -> None:
    files, ledger, _ = fake_files(tmp_path)
    await files.make_bucket("photos", deadline=1)
    await files.make_bucket("scarce", 10, deadline=1)
    ledger.stale = FailedError("the leader was asked")
    three = replace(PLAIN, size_bytes=3)
    await files.put("photos", "a", stream(b"one"), three, change_s=1)
    assert await contents(files, "a") == b"one"
    for bucket, upload in (
        ("scarce", three),
        ("unknown", three),
        ("photos", PLAIN),
        ("photos", replace(PLAIN, size_bytes=CHUNK_BYTES + 1)),
        ("photos", replace(three, if_none_match=("*",))),
        ("photos", replace(three, if_match=("tag1",))),
    ):
        with pytest.raises(FailedError, match="was asked"):
            await files.put(bucket, "a", stream(b"two"), upload, change_s=1)
    ledger.age = lambda: 60.0  # type: ignore[method-assign]
    with pytest.raises(FailedError, match="was asked"):
        await files.put("photos", "a", stream(b"two"), three, change_s=1)


async def test_one_chunk_comes_into_the_bucket_that_has_the_name_now_though_this_copy_knew_another(
    tmp_path: Path,
) -> None:
    files, ledger, keys = fake_files(tmp_path)
    await files.make_bucket("photos", deadline=1)
    old_files, old_ledger, old_keys = fake_files(tmp_path / "behind")
    await old_files.make_bucket("photos", deadline=1)
    keys.known |= old_keys.known
    newest, barrier = ledger.part, ledger.read_barrier

    async def catch_up(*, deadline: float) -> int:
        ledger.part = newest
        return await barrier(deadline=deadline)

    ledger.part, ledger.read_barrier = old_ledger.part, catch_up  # type: ignore[method-assign]
    await files.put("photos", "a", stream(b"one"), replace(PLAIN, size_bytes=3), change_s=1)
    assert await contents(files, "a") == b"one"


async def test_a_bucket_that_was_removed_while_one_chunk_came_is_told_to_be_missing(tmp_path: Path) -> None:
    files, _, _ = fake_files(tmp_path)
    await files.make_bucket("photos", deadline=1)

    async def slowly() -> AsyncIterator[bytes]:
        await files.remove_bucket("photos", deadline=1)
        yield b"one"

    with pytest.raises(MissingError):
        await files.put("photos", "a", slowly(), replace(PLAIN, size_bytes=3), change_s=1)


async def test_nobody_sends_on_what_is_too_much_for_a_bucket(tmp_path: Path) -> None:
    files, _, _ = fake_files(tmp_path)
    await files.make_bucket("photos", 10, deadline=1)
    await files.put("photos", "a", stream(b"123456"), PLAIN, change_s=1)
    sent = 0

    async def endless() -> AsyncIterator[bytes]:
        nonlocal sent
        while True:
            sent += 1
            yield b"1"

    for upload, most in ((PLAIN, 5), (replace(PLAIN, size_bytes=5), 0)):
        sent = 0
        with pytest.raises(ExhaustedError, match="its quota is 10 bytes"):
            await files.put("photos", "b", endless(), upload, change_s=1)
        assert sent == most
    await files.put("photos", "a", stream(b"1234567890"), PLAIN, change_s=1)
    await files.set_quota("photos", 0, deadline=1)
    await files.put("photos", "b", stream(b"12345"), PLAIN, change_s=1)
