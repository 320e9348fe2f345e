"""Without a read lease, each prepared query passes exactly one read barrier, whichever path then executes it."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

from mesh.errors import FreecloudError, NoQuorumError
from query.channel.messages import Answer, failure_of
from query.pgwire import requests
from query.pgwire.client import PgClient
from query.pgwire.client_protocol import TextRows
from query.pgwire.server import PgServer
from query.session.session import SqlSession
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import say
from tests.unit.query.test_channel import calling
from tests.unit.query.test_pipelines import Everybody, pieces

QUERY = "select id, note from t where id <= $1"


class Follower:
    """A client of a node whose daemon applies `lacking`, or fails with it, during the next barrier."""

    def __init__(self, writer):
        self.writer, self.client, self.lacking, self.barriers, self.executed = writer, None, None, 0, 0

    async def answer(self, line, call):
        self.barriers += 1
        lacking, self.lacking = self.lacking, None
        if isinstance(lacking, str):
            await say(self.writer, lacking)
        line.say(failure_of(call.number, lacking) if isinstance(lacking, Exception) else Answer(call.number))

    async def read(self, last_id, lacking=None, name="p"):
        self.barriers, self.executed, self.lacking = 0, 0, lacking
        parse = b"" if name else requests.parse("", QUERY)
        await self.client.ask(parse + requests.bind("", name, [b"%d" % last_id]) + requests.execute("") + requests.SYNC)
        return [row async for piece in pieces(self.client) if isinstance(piece, TextRows) for row in piece.rows]

    async def run(self, script):
        await self.client.script(script)
        await self.client.finish()


@asynccontextmanager
async def following(folder, monkeypatch):
    store = StandaloneStore(folder)
    node = Follower(await Sessions(store).begin("freecloud", "freecloud", {}))
    await say(node.writer, "create table t (id int primary key, note text)")
    await say(node.writer, "insert into t select n, 'old' from generate_series(1, 201) as n")
    execute = SqlSession.execute

    def counted(session, *arguments, **options):
        node.executed += session is not node.writer
        return execute(session, *arguments, **options)

    monkeypatch.setattr(SqlSession, "execute", counted)
    async with calling(node.answer) as access, trio.open_nursery() as nursery:
        access.connect, access.holders = store.connect, store.holders
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        await nursery.start(PgServer(Sessions(access).begin, Everybody(), server_salt=b"salt").run, listeners)
        stream = await trio.open_tcp_stream("127.0.0.1", listeners[0].socket.getsockname()[1])
        node.client = await PgClient.log_in(stream, "freecloud", "freecloud")
        await node.client.ask(requests.parse("p", QUERY) + requests.SYNC)
        await node.client.finish()
        await node.read(1)
        yield node
        assert not access.is_newest()
        await node.client.close()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("before", "name"), [("", "p"), ("begin", "p"), ("", "")])
async def test_a_short_query_runs_after_its_own_barrier_without_the_general_path(tmp_path, monkeypatch, before, name):
    async with following(tmp_path, monkeypatch) as node:
        await node.run(before)
        await node.read(1, name=name)
        for note in ("new", "newer"):
            assert await node.read(1, f"update t set note = '{note}' where id = 1", name) == [("1", note)]
            assert (node.barriers, node.executed) == (1, 0)
        await node.run("select count(*) from t")
        assert node.barriers == 2


@pytest.mark.parametrize(
    ("rows", "lacking"),
    [(201, None), (1, "alter table t add extra int"), (1, "update t set note = repeat('x', 70000) where id = 1")],
    ids=["many rows", "new catalog", "long reply"],
)
async def test_the_general_path_takes_over_without_a_second_barrier(tmp_path, monkeypatch, rows, lacking):
    async with following(tmp_path, monkeypatch) as node:
        assert len(await node.read(rows, lacking)) == rows
        assert (node.barriers, node.executed) == (1, 1)
        await node.run("select count(*) from t")
        assert node.barriers == 2


@pytest.mark.parametrize(
    ("lacking", "text"), [(NoQuorumError("no quorum"), "no quorum"), ("drop table t", "not exist")]
)
async def test_a_failed_query_leaves_no_barrier_to_the_next(tmp_path, monkeypatch, lacking, text):
    async with following(tmp_path, monkeypatch) as node:
        with pytest.raises(FreecloudError, match=text):
            await node.read(1, lacking)
        assert node.barriers == 1
        await node.run("select count(*) from pg_roles")
        assert node.barriers == 2


async def test_a_cancel_during_the_barrier_fails_only_that_query(tmp_path, monkeypatch):
    rows_soon = SqlSession.rows_soon

    def cancelled(session, *arguments):
        monkeypatch.setattr(SqlSession, "rows_soon", rows_soon)
        is_waiting = rows_soon(session, *arguments)
        session.cancel()
        return is_waiting

    async with following(tmp_path, monkeypatch) as node:
        monkeypatch.setattr(SqlSession, "rows_soon", cancelled)
        with pytest.raises(FreecloudError, match="due to user request"):
            await node.read(1)
        assert await node.read(1) == [("1", "old")]
