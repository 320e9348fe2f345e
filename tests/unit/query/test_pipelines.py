"""Statements that clients send without waiting are one transaction, and all of it is kept."""

from __future__ import annotations

from pathlib import Path

import trio

from query.pgwire import requests
from query.pgwire.client import PgClient
from query.pgwire.client_protocol import TextRows
from query.pgwire.login import Client
from query.pgwire.server import PgServer
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore


class Everybody:
    async def trusts(self, client: Client, user: str) -> bool:
        return True

    async def password_of(self, user: str) -> str:
        return ""


async def test_every_statement_of_a_pipeline_and_of_a_script_is_kept(tmp_path: Path) -> None:
    server = PgServer(Sessions(StandaloneStore(tmp_path)).begin, Everybody(), server_salt=b"of this server")
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, listeners)
        port = listeners[0].socket.getsockname()[1]
        stream = await trio.open_tcp_stream("127.0.0.1", port)
        client = await PgClient.log_in(stream, "freecloud", "freecloud")
        await client.script("create table t (n int)")
        await client.finish()
        insert = requests.parse("", "insert into t values ($1)")
        series = b"".join(
            insert + requests.bind("", "", [b"%d" % number]) + requests.execute("") for number in range(20)
        )
        await client.ask(series + requests.SYNC)
        await client.script("insert into t values (20); insert into t values (21); insert into t values (22)")
        await client.query("select count(*), sum(n) from t")
        rows = [piece.rows async for piece in pieces(client) if isinstance(piece, TextRows)]
        assert rows == [(("23", "253"),)]
        await client.close()
        nursery.cancel_scope.cancel()


async def test_a_prepared_statement_in_a_pipeline_follows_what_others_define(tmp_path: Path) -> None:
    server = PgServer(Sessions(StandaloneStore(tmp_path)).begin, Everybody(), server_salt=b"of this server")
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, listeners)
        port = listeners[0].socket.getsockname()[1]
        first, second = [
            await PgClient.log_in(await trio.open_tcp_stream("127.0.0.1", port), "freecloud", "freecloud")
            for _ in range(2)
        ]
        await first.script("create table t (n int, price numeric(10, 2)); insert into t values (1, 1.50)")
        await first.finish()
        await first.ask(requests.parse("p", "select price::text from t where n = $1") + requests.SYNC)
        await first.finish()
        ask = requests.bind("", "p", [b"1"]) + requests.execute("")
        for change, seen in (("type numeric(10, 3)", "1.500"), ("type text", "1.500"), ("type numeric(9, 1)", "1.5")):
            using = " using price::numeric" if "9, 1" in change else ""
            await second.script(f"alter table t alter price {change}{using}; create index on t (price)")
            await second.finish()
            await first.ask(ask + ask + requests.SYNC)
            rows = [piece.rows async for piece in pieces(first) if isinstance(piece, TextRows)]
            assert [row for some in rows for row in some] == [(seen,), (seen,)]
        await first.close()
        await second.close()
        nursery.cancel_scope.cancel()


async def pieces(client: PgClient):  # type: ignore[no-untyped-def]
    while (piece := await client.next()) is not None:
        yield piece
