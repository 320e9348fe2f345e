"""Who meets one of SQL's limits is told its code, and is counted."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from query.errors import SqlError
from query.parse.statement import TOKENS_MAX
from query.pgwire import requests
from query.pgwire.client import PgClient
from query.pgwire.client_protocol import TextRows
from query.pgwire.limits import WireLimits
from query.pgwire.server import PgServer
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore
from tests.unit.query.test_pipelines import Everybody

TIMEOUT = "idle_in_transaction_session_timeout"


@dataclass
class Node:
    server: PgServer
    port: int
    streams: AsyncExitStack

    async def open(self) -> trio.SocketStream:
        return await self.streams.enter_async_context(await trio.open_tcp_stream("127.0.0.1", self.port))

    async def connect(self, script: str = "", role: str = "freecloud") -> tuple[PgClient, trio.SocketStream]:
        stream = await self.open()
        client = await PgClient.log_in(stream, role, "freecloud")
        await ask(client, script)
        return client, stream

    async def look(self, *times: float) -> None:
        for now in times:
            await trio.testing.wait_all_tasks_blocked(0.01)
            self.server.end_idle_transactions(now)

    @asynccontextmanager
    async def refusing(self, sqlstate: str, code: str) -> AsyncIterator[None]:
        with pytest.raises(SqlError) as refused:
            yield
        assert refused.value.sqlstate == sqlstate
        assert code in refused.value.hint
        assert self.server.take_limits_met() == {code: 1}

    async def assert_ended(self, stream: trio.SocketStream, sqlstate: str, code: str) -> None:
        said = await stream.receive_some()
        assert f"C{sqlstate}\0".encode() in said
        assert code.encode() in said
        assert await stream.receive_some() == b""
        assert self.server.take_limits_met() == {code: 1}


@asynccontextmanager
async def node_with(folder: Path, **settings: Any) -> AsyncIterator[Node]:
    limits = WireLimits(**settings)
    server = PgServer(
        Sessions(StandaloneStore(folder), limits=limits).begin, Everybody(), limits, server_salt=b"of this server"
    )
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with AsyncExitStack() as streams, trio.open_nursery() as nursery:
        await nursery.start(server.run, listeners)
        yield Node(server, listeners[0].socket.getsockname()[1], streams)
        nursery.cancel_scope.cancel()


async def ask(client: PgClient, script: str) -> list[str | None]:
    await client.script(script)
    found: list[str | None] = []
    while (piece := await client.next()) is not None:
        if isinstance(piece, TextRows):
            found += (row[0] for row in piece.rows)
    return found


async def test_a_role_has_its_share_of_connections_and_a_superuser_all(tmp_path: Path) -> None:
    async with node_with(tmp_path, connections_a_role_max=1) as node:
        owner, _ = await node.connect("create role ada login; create role bob login")
        (_, first), *others = [await node.connect(role=role) for role in ("ada", "bob", "freecloud")]
        await ask(owner, "alter role ada rename to eve")
        async with node.refusing("53300", "limit.sql-connections-a-role"):
            await node.connect(role="eve")
        await first.send_all(requests.TERMINATE)
        assert await first.receive_some() == b""
        for client, _ in (await node.connect(role="eve"), *others):
            assert await ask(client, "show max_connections") == ["200"]


@pytest.mark.parametrize(
    ("make", "free", "code"),
    [
        ("prepare {} as select 1", "deallocate a", "limit.sql-prepared"),
        ("declare {} cursor with hold for select 1", "close a", "limit.sql-portals"),
    ],
)
async def test_sql_keeps_no_more_than_the_protocol(tmp_path: Path, make: str, free: str, code: str) -> None:
    async with node_with(tmp_path, statements_max=1, portals_max=1) as node:
        client, _ = await node.connect(make.format("a"))
        async with node.refusing("53400", code):
            await ask(client, make.format("b"))
        await client.query(free)  # what has no name still passes
        await ask(client, make.format("b"))


@pytest.mark.parametrize("before", ["", f"set {TIMEOUT} = 0; reset {TIMEOUT};"])
async def test_an_idle_transaction_ends_and_who_waits_for_its_row_goes_on(tmp_path: Path, before: str) -> None:
    async with node_with(tmp_path) as node:
        other, _ = await node.connect("create table t (id int primary key, v int); insert into t values (1, 0)")
        _, idle = await node.connect(f"{before} begin; update t set v = 10")
        await other.ask(requests.parse("u", "update t set v = v + 1 where id = 1") + requests.SYNC)
        await ask(other, "begin")
        await other.ask(requests.bind("", "u") + requests.execute("") + requests.SYNC)
        await node.look(0, 59, 59)
        assert node.server.take_limits_met() == {}
        await node.look(60)
        await node.assert_ended(idle, "25P03", "limit.sql-idle-transaction")
        assert await ask(other, f"commit; select v from t; show {TIMEOUT}") == ["1", "1min"]


async def test_who_works_or_has_no_transaction_or_has_asked_for_more_time_stays(tmp_path: Path) -> None:
    async with node_with(tmp_path) as node:
        scripts = ("create table t (id int primary key)", f"set {TIMEOUT} = 0; begin", f"begin; set {TIMEOUT} = '1h'")
        quiet = [(await node.connect(script))[0] for script in scripts]
        _, copying = await node.connect("begin")
        await copying.send_all(requests.query("copy t from stdin"))
        assert (await copying.receive_some()).startswith(b"G")
        busy, _ = await node.connect("begin")
        await busy.ask(requests.parse("s", "select id from t where id = 1") + requests.SYNC)
        for now in range(0, 400, 50):
            await busy.ask(requests.bind("", "s") + requests.execute("") + requests.SYNC)
            await busy.finish()
            await node.look(now)
        for client in (*quiet, busy):
            assert await ask(client, "select 1") == ["1"]
        assert node.server.take_limits_met() == {}


async def test_an_idle_snapshot_ends_whatever_its_session_has_set(tmp_path: Path) -> None:
    async with node_with(tmp_path, idle_snapshot_s=0.2) as node:
        _, stream = await node.connect(f"set {TIMEOUT} = 0")
        await stream.send_all(requests.query("begin isolation level repeatable read; select 1"))
        assert b"limit.sql-idle-snapshot" in b"".join([piece async for piece in stream])
        assert node.server.take_limits_met() == {"limit.sql-idle-snapshot": 1}


async def test_a_message_that_is_too_long_ends_its_connection(tmp_path: Path) -> None:
    async with node_with(tmp_path, message_bytes_max=100) as node:
        _, stream = await node.connect()
        await stream.send_all(requests.query(" " * 100))
        await node.assert_ended(stream, "08P01", "limit.sql-message")
        stream = await node.open()
        await stream.send_all((10_001).to_bytes(4, "big"))
        await node.assert_ended(stream, "08P01", "limit.sql-message")


async def test_a_statement_that_is_too_large_is_refused_by_name(tmp_path: Path) -> None:
    async with node_with(tmp_path) as node:
        client, _ = await node.connect("create table t (v int); select " + "(" * 200 + "1" + ")" * 200)
        await ask(client, " union ".join(["select 1"] * 100))
        for text in (
            "select " + "(" * 301 + "1" + ")" * 301,
            "select from t where " + " or ".join(f"v = {number}" for number in range(1_001)),
            " union ".join(["select 1"] * 501),
        ):
            async with node.refusing("54001", "limit.sql-depth"):
                await ask(client, text)
        async with node.refusing("54001", "limit.sql-text"):
            await ask(client, "select " + "," * TOKENS_MAX)
        async with node.refusing("0A000", "limit.sql-parameters"):
            text = f"select 1 in ({','.join(f'${number + 1}' for number in range(32_767))})"
            await client.query(text, ["1"] * 32_767)
            await client.finish()
