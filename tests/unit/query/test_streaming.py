"""Answers that have no end: each block of them comes at once, and `statement_timeout` is for all of them."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest
import trio

from query.pgwire import requests
from tests.conformance.served_sessions import DATABASE, PORT, USER, serving_sessions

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
