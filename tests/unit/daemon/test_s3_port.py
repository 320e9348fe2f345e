"""The S3 port's lookup of unknown keys, and its log. The node's services are doubles."""

from __future__ import annotations

from unittest.mock import AsyncMock, MagicMock

import pytest
import trio

from daemon.files.s3 import port
from daemon.files.s3.keys import CATCH_UP_S, KeyLookup
from daemon.web.failures import keep_names_out_of_the_log
from mesh.errors import NoQuorumError, UnavailableError
from mesh.http.asgi import asgi_handler
from tests.unit.http.served import wire_to


@pytest.mark.autojump
async def test_requests_with_unknown_keys_share_a_barrier_that_began_after_them() -> None:
    begun: list[float] = []

    async def read_barrier(*, deadline: float) -> None:
        begun.append(trio.current_time())
        await trio.sleep(1)

    lookup = KeyLookup(MagicMock(read_barrier=read_barrier), MagicMock())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lookup.catch_up)
        await trio.sleep(0.5)
        for _ in range(100):
            nursery.start_soon(lookup.catch_up)
    assert [at - begun[0] for at in begun] == pytest.approx([0, 1])


@pytest.mark.autojump
async def test_without_a_leader_each_request_waits_once_and_learns_no_node_name() -> None:
    async def read_barrier(*, deadline: float) -> None:
        await trio.sleep_until(deadline)
        raise NoQuorumError("no response from attic")

    async def request() -> None:
        with pytest.raises(UnavailableError) as refused:
            await lookup.catch_up()
        assert "attic" not in str(refused.value)

    lookup, start = KeyLookup(MagicMock(read_barrier=read_barrier), MagicMock()), trio.current_time()
    async with trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(request)
    assert trio.current_time() - start == pytest.approx(CATCH_UP_S)


async def test_a_bug_is_logged_without_the_bucket_and_the_key(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    keep_names_out_of_the_log()
    monkeypatch.setattr(port, "S3App", lambda context: AsyncMock(side_effect=KeyError("heron")))
    async with wire_to(asgi_handler(port.S3Port(*[MagicMock()] * 6))) as wire:
        await wire.send(b"GET /photos/heron HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
        assert (await wire.receive_to_end()).startswith(b"HTTP/1.1 500")
    assert "KeyError" in caplog.text
    assert "photos" not in caplog.text
    assert "heron" not in caplog.text
