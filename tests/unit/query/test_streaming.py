"""Answers that have no end: each block of them comes at once, and `statement_timeout` is for all of them."""

from __future__ import annotations

import socket
from math import inf
from pathlib import Path

import pytest
import trio

from query.pgwire import requests
from tests.conformance.served_sessions import DATABASE, PORT, USER, serving_sessions
from tests.unit.query.clients import say, sessions_at

ENDLESS = "select * from generate_series(1, 9000000000000000000)"

SECONDS_MAX = 30


@pytest.mark.parametrize("text", [ENDLESS, f"copy ({ENDLESS}) to stdout"])
async def test_rows_that_come_as_fast_as_they_are_read_end_when_the_time_is_over(tmp_path: Path, text: str) -> None:
    async with serving_sessions(tmp_path):
        with trio.fail_after(SECONDS_MAX), trio.socket.socket(socket.AF_UNIX) as client:
            await client.connect(str(tmp_path / f".s.PGSQL.{PORT}"))
            stream, last = trio.SocketStream(client), b""
            await stream.send_all(requests.startup(USER, DATABASE, {"statement_timeout": "500"}) + requests.query(text))
            while b"due to statement timeout" not in last:
                last = last[-100:] + await stream.receive_some()


async def test_a_change_that_is_committed_is_not_told_that_its_time_is_over(tmp_path: Path) -> None:
    """However slowly its rows are read: its client would make it once more."""
    (session,) = await sessions_at(tmp_path, 1)
    await say(session, "create table t (n int)")
    await say(session, "set statement_timeout = '1h'")
    for text, limit_s in ((ENDLESS, 3600), ("insert into t select generate_series(1, 500) returning n", inf)):
        execution = await session.execute(await session.prepare(text, ()), (), is_last=True)
        await execution.fetch(100)
        assert session.statement_s_max() == limit_s
        execution.close()
        await session.finish()
