"""A client that says nothing for longer than it was given is told why its connection ends, as PostgreSQL tells it."""

from __future__ import annotations

from math import inf
from pathlib import Path

import pytest
import trio

from query.pgwire import requests
from query.pgwire.client import PgClient
from query.pgwire.limits import DEFAULT_LIMITS
from query.pgwire.server import PgServer
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore
from tests.unit.query.test_pipelines import Everybody


@pytest.mark.parametrize(
    ("script", "sqlstate"),
    [
        ("set idle_session_timeout = 50", "57P05"),
        ("set idle_in_transaction_session_timeout = 50; begin", "25P03"),
    ],
)
async def test_who_says_nothing_for_too_long_is_told_so(tmp_path: Path, script: str, sqlstate: str) -> None:
    server = PgServer(Sessions(StandaloneStore(tmp_path)).begin, Everybody(), server_salt=b"of this server")
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, listeners)
        port = listeners[0].socket.getsockname()[1]
        stream = await trio.open_tcp_stream("127.0.0.1", port)
        await PgClient.log_in(stream, "freecloud", "freecloud")
        await stream.send_all(requests.query(script))
        answer, _, last_word = b"".join([piece async for piece in stream]).partition(b"Z\0\0\0\5")
        assert b"ERROR" not in answer and f"C{sqlstate}\0".encode() in last_word
        nursery.cancel_scope.cancel()


async def test_a_transaction_that_sees_an_old_state_is_not_left_open_for_ever(tmp_path: Path) -> None:
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})

    async def run(text: str) -> None:
        await session.execute(await session.prepare(text, ()), ())

    await run("begin")
    await run("select 1")
    assert session.idle_s_max() == inf
    await run("rollback")
    await run("begin isolation level repeatable read")
    await run("select 1")
    assert session.idle_s_max() == DEFAULT_LIMITS.idle_snapshot_s
    await run("rollback")
    assert session.idle_s_max() == inf
    await session.close()
