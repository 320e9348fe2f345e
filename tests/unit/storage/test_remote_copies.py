"""A keeper's work on a remote in memory, under virtual time; and reads of chunks that only a remote has."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest
import trio
import trio.testing

from mesh.errors import FreecloudError, MissingError, NoQuorumError, UnavailableError
from storage.backends.base import CredentialRefused, RemoteFull, RemotePaused, RemoteUnreachable, Throttled
from storage.chunks.chunks import name_of
from storage.maintenance import remote_copies
from storage.maintenance.remote_copies import OnPage, RemoteCopies
from storage.maintenance.remote_plan import BAD_READS_MAX, CHECKS, UNLISTED_READS
from storage.replication.outside import OUTSIDE_AFTER_S, nodes_then_outside
from tests.unit.mesh.nodes import soon
from tests.unit.storage.test_audit import kept_by

HOUR, DAY = 3600, 24 * 3600
CHUNKS = {name_of(content): content for content in (random.Random(number).randbytes(100) for number in range(10))}
FIRST = next(iter(CHUNKS))


class Remote:
    def __init__(self) -> None:
        self.objects: dict[bytes, bytes] = {}
        self.requests: Counter[str] = Counter()
        self.errors: dict[str, FreecloudError] = {}  # by method, or "" for all

    async def _request(self, method: str) -> None:
        self.requests[method] += 1
        await trio.sleep(0.1)
        if error := self.errors.get(method) or self.errors.get(""):
            raise error

    async def put(self, name: bytes, encrypted: bytes) -> None:
        await self._request("put")
        self.objects[name] = encrypted

    async def get(self, name: bytes) -> bytes | None:
        await self._request("get")
        return self.objects.get(name)

    async def delete(self, name: bytes) -> None:
        await self._request("delete")
        self.objects.pop(name, None)

    async def list(self, on_page: OnPage) -> None:
        on_page((name, len(content)) for name, content in self.objects.items())  # a failure comes after a page
        await self._request("list")


class Mesh:
    def __init__(self) -> None:
        self.chunks, self.used = dict(CHUNKS), list(CHUNKS)
        self.has_leader = self.has_index = True

    def is_current(self) -> bool:
        return self.has_leader

    def version(self) -> object:
        return tuple(self.used)

    async def names(self) -> AsyncIterator[bytes | None]:
        for name in await self.needed():
            yield name

    async def needed(self) -> list[bytes]:
        if not self.has_index:
            raise NoQuorumError("an index group has no leader")
        return list(self.used)

    async def fetch(self, name: bytes) -> bytes:
        if name not in self.chunks:
            raise UnavailableError("no reachable node has a copy")
        return self.chunks[name]


Script = Callable[[RemoteCopies, Remote, Mesh], Awaitable[None]]


def play(script: Script) -> None:
    """Run a script beside the keeper. The keeper starts at the script's first wait."""

    async def main() -> None:
        remote, mesh = Remote(), Mesh()
        copies = RemoteCopies(
            remote, mesh, cap_bytes=10_000, sweep_after_s=HOUR, note=lambda *_: None, rng=random.Random(1)
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(copies.run)
            await script(copies, remote, mesh)
            nursery.cancel_scope.cancel()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


@pytest.fixture(autouse=True)
def poll_rarely(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_copies, "POLL_S", 300.0)  # days of virtual time then take few steps


def test_an_idle_mesh_sends_five_requests_a_day() -> None:
    async def script(copies: RemoteCopies, remote: Remote, mesh: Mesh) -> None:
        await trio.sleep(HOUR)
        assert (remote.objects, remote.requests["put"]) == (CHUNKS, len(CHUNKS))
        remote.requests.clear()
        await trio.sleep(3 * DAY)
        assert remote.requests == {"list": 3, "get": 3 * CHECKS}
        assert not copies.is_behind()
        mesh.used.pop()
        assert copies.is_behind()

    play(script)


@pytest.mark.parametrize("error", [RemotePaused, CredentialRefused, RemoteUnreachable, Throttled, RemoteFull])
def test_a_failing_remote_gets_few_requests_and_catches_up(error: type[FreecloudError]) -> None:
    async def script(copies: RemoteCopies, remote: Remote, mesh: Mesh) -> None:
        remote.errors["put"] = error("not now")
        await trio.sleep(DAY / 2)
        assert remote.requests.total() < 70 and copies.plan.waiting == len(CHUNKS) and copies.last_error == "not now"
        remote.errors.clear()
        await trio.sleep(HOUR / 2)
        assert remote.objects == CHUNKS and not copies.plan.requests.failures and not copies.plan.room.failures

    play(script)


def test_the_wait_that_a_remote_asks_for_holds_for_readers_too() -> None:
    async def script(copies: RemoteCopies, remote: Remote, mesh: Mesh) -> None:
        remote.objects, remote.errors[""] = dict(CHUNKS), (error := Throttled("slow down"))
        error.retry_after_s = 100
        await trio.sleep(1)
        remote.errors.clear()
        with pytest.raises(RemoteUnreachable, match="slow down"):
            await copies.read(FIRST, deadline=trio.current_time() + 30)
        await trio.sleep(90)
        assert remote.requests.total() == 1
        assert await copies.read(FIRST, deadline=trio.current_time() + 30) == CHUNKS[FIRST]
        assert trio.current_time() > 100

    play(script)


def test_a_failed_read_is_not_reported_for_ever() -> None:
    async def script(copies: RemoteCopies, remote: Remote, mesh: Mesh) -> None:
        await trio.sleep(HOUR)
        remote.errors[""] = RemotePaused("paused")
        for _ in range(50):
            with pytest.raises(RemoteUnreachable, match="paused"):
                await copies.read(FIRST, deadline=trio.current_time() + 30)
        assert copies.plan.requests.failures == 1
        remote.errors.clear()
        await trio.sleep(HOUR)
        assert not copies.plan.requests.failures

    play(script)


def test_unused_chunks_make_room_at_a_full_provider() -> None:
    async def script(copies: RemoteCopies, remote: Remote, mesh: Mesh) -> None:
        remote.objects, remote.errors["put"] = {bytes(32): b"old"}, RemoteFull("full")
        await trio.sleep(HOUR - 60)
        assert len(remote.objects) == 1
        await trio.sleep(120)
        assert remote.objects == {}

    play(script)


@pytest.mark.parametrize("trouble", ["lost locally", "no index", "no leader", "no listing"])
def test_nothing_is_deleted_in_doubt(trouble: str) -> None:
    async def script(copies: RemoteCopies, remote: Remote, mesh: Mesh) -> None:
        remote.objects, mesh.chunks = dict(CHUNKS), {}
        mesh.used = mesh.used if trouble == "lost locally" else []
        mesh.has_index, mesh.has_leader = trouble != "no index", trouble != "no leader"
        remote.errors = {"list": RemoteUnreachable("cut off")} if trouble == "no listing" else {}
        await trio.sleep(2 * DAY)
        assert remote.objects == CHUNKS
        mesh.used, mesh.has_index, mesh.has_leader, remote.errors = [FIRST], True, True, {}
        await trio.sleep(2 * HOUR)
        assert remote.objects.keys() == {FIRST}

    play(script)


def test_a_lost_chunk_holds_up_no_other_and_costs_few_requests() -> None:
    async def script(copies: RemoteCopies, remote: Remote, mesh: Mesh) -> None:
        del mesh.chunks[FIRST]
        await trio.sleep(30)
        assert (remote.objects, copies.plan.waiting) == (mesh.chunks, 1)
        remote.requests.clear()
        for _ in range(100):
            with pytest.raises(MissingError):
                await copies.read(FIRST, deadline=trio.current_time() + 30)
        assert remote.requests == {"get": UNLISTED_READS}
        mesh.chunks = dict(CHUNKS)
        await trio.sleep(600)
        assert remote.objects == CHUNKS

    play(script)


@pytest.mark.parametrize("lie", ["drops", "alters"])
def test_what_a_remote_drops_or_alters_is_reported_and_copied_again(lie: str) -> None:
    async def script(copies: RemoteCopies, remote: Remote, mesh: Mesh) -> None:
        await trio.sleep(HOUR)
        remote.objects = {} if lie == "drops" else dict.fromkeys(CHUNKS, b"something else")
        await trio.sleep(DAY)
        repaired = [name for name, content in remote.objects.items() if content == CHUNKS[name]]
        assert copies.plan.damaged == len(repaired) >= (len(CHUNKS) if lie == "drops" else 1)

    play(script)


def test_an_altered_chunk_is_not_returned_and_is_requested_only_a_few_times() -> None:
    async def script(copies: RemoteCopies, remote: Remote, mesh: Mesh) -> None:
        await trio.sleep(HOUR)
        remote.objects[FIRST], mesh.chunks = b"something else", {}
        remote.requests.clear()
        for _ in range(20):
            with pytest.raises(MissingError):
                await copies.read(FIRST, deadline=trio.current_time() + 30)
        assert remote.requests == {"get": BAD_READS_MAX}

    play(script)


@pytest.mark.autojump
async def test_a_node_that_hangs_does_not_keep_a_reader_from_the_remote() -> None:
    async def outside(name: bytes, deadline: float, failed: set[str]) -> bytes:
        return CHUNKS[name]

    began = trio.current_time()
    assert await nodes_then_outside(trio.sleep_forever, outside, FIRST, began + 30) == (CHUNKS[FIRST], True)
    assert trio.current_time() - began == pytest.approx(OUTSIDE_AFTER_S)


async def test_a_remote_is_read_last_and_its_chunks_return_to_the_nodes(tmp_path: Path) -> None:
    async with kept_by(tmp_path, 3) as kept:
        me, asked = kept.nodes[0], []
        remote = {name: me.chunk_store.get(name) for name in kept.names}

        async def outside(name: bytes, deadline: float, failed: set[str]) -> bytes:
            asked.append(name)
            return remote[name]

        me.copies.outside = outside
        first, second = kept.names
        kept.lose(0, 1)
        assert await me.copies.fetch(first, deadline=soon()) == remote[first] and not asked
        with trio.fail_after(60):
            while not me.holds(first):
                await trio.testing.wait_all_tasks_blocked(0.01)
            kept.lose(0, 1, 2)
            assert await me.copies.fetch(first, deadline=soon()) == remote[first]
            while not all(node.holds(first) for node in kept.nodes):
                await trio.testing.wait_all_tasks_blocked(0.01)
        count = await kept.replica_audit.audit()
        assert (count.restored, count.lost, asked) == (1, 0, [first, second])
        assert sum(node.holds(second) for node in kept.nodes) >= 2
