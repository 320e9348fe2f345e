"""The SQL database's process beside a node with a real ledger: it comes when somebody knocks, and goes unmissed."""

from __future__ import annotations

import os
import signal
import socket
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import psycopg
import pytest
import trio

from consensus.fsm.sqlite_part import SqlitePart
from consensus.ledger.ledger_state import LedgerState
from daemon.config.limits import NodeLimits
from daemon.sql import database
from daemon.sql.database import Database, DatabaseSecrets, wire_limits
from daemon.sql.lock_tunnels import LockTunnels
from daemon.sql.session_calls import SessionCalls
from daemon.sql.shards.calls import ShardCalls
from mesh.loop.linux_calls import process_descriptor
from mesh.security.identity import create_identity
from query.channel.endpoint import NodeChannel
from query.channel.messages import Failure, Propose
from query.execution.planning.plans import PLAN_TEXT_MAX
from query.pgwire.framing import FatalError
from query.pgwire.limits import WireLimits
from query.pgwire.login import Client
from query.session.accounts import NodeAccounts
from query.store.catalog import FIRST_OBJECTS
from query.store.entries import SQL, Fragment, Reserve
from query.store.tables import StoreTables, open_store
from tests.e2e.cluster import wait_until
from tests.standalone_store import StandaloneStore
from tests.unit.consensus.test_ledger import mesh_of

pytestmark = pytest.mark.slow

KEY = bytes(range(32))
FEW_WORDS = (sys.executable, "-m", "tests.unit.query.stub_sql_process")


@dataclass
class Served:
    """A node's database as its clients and its daemon have it."""

    database: Database
    folder: Path
    port: int
    store: SqlitePart[StoreTables]
    events: list[str] = field(default_factory=list)

    def connect(self, **others: str) -> psycopg.Connection[tuple[str]]:
        place = {"host": str(self.folder), "port": "6754", "user": "freecloud", "dbname": "freecloud"} | others
        return psycopg.connect(autocommit=True, **place)  # type: ignore[arg-type]  # its other parameters are no text

    def ask_now(self, word: str, **others: str) -> str:
        with self.connect(**others) as connection:
            found = connection.execute(word.encode()).fetchone()
            assert found is not None
            return found[0]

    async def ask(self, word: str, **others: str) -> str:
        return await trio.to_thread.run_sync(lambda: self.ask_now(word, **others))

    async def wait_end(self) -> None:
        """Until the process that is there now is gone."""
        process = process_descriptor(self.database.statistics().pid)
        await trio.lowlevel.wait_readable(process)
        os.close(process)


@asynccontextmanager
async def served(
    tmp_path: Path, limits: NodeLimits | None = None, pem: str = "", program: Sequence[str] = FEW_WORDS
) -> AsyncIterator[Served]:
    def state(home: Path) -> LedgerState:
        return LedgerState(parts=[open_store(home / "sql", KEY)])

    unix, tcp = socket.socket(socket.AF_UNIX), socket.socket()
    with unix, tcp:
        unix.bind(str(tmp_path / ".s.PGSQL.6754"))
        tcp.bind(("127.0.0.1", 0))
        for listener in (unix, tcp):
            listener.listen()
            listener.setblocking(False)
        async with mesh_of(tmp_path, 1, voters=1, state=state) as mesh, trio.open_nursery() as nursery:
            ledger = mesh.members[0].ledger
            me = mesh.members[0].node.id
            store = ledger.state.part("sql")
            assert isinstance(store, SqlitePart)
            events: list[str] = []
            secrets = DatabaseSecrets(KEY, "word of the owner", lambda: b"of the mesh", trio.lowlevel.checkpoint, pem)
            tell = partial(_tell, events)
            locks = LockTunnels(me, ledger, mesh.members[0].node.peers, mesh.members[0].node.server)
            shards = ShardCalls(me, tmp_path / "shards", KEY, mesh.members[0].node.peers, mesh.members[0].node.server)
            made = Database([unix, tcp], ledger, store, locks, shards, secrets, limits or NodeLimits(), tell, program)
            nursery.start_soon(made.run)
            yield Served(made, tmp_path, tcp.getsockname()[1], store, events)
            nursery.cancel_scope.cancel()


def ping_often(monkeypatch: pytest.MonkeyPatch) -> None:
    """With no less patience: the first ones go to a process that is still starting."""
    monkeypatch.setattr(database, "PING_EVERY_S", 0.1)
    monkeypatch.setattr(database, "PINGS_MAX", 300)


def _tell(events: list[str], kind: str, text: str) -> None:
    events.append(text)


async def test_who_connects_first_waits_until_there_is_a_process_that_reads_and_proposes(tmp_path: Path) -> None:
    async with served(tmp_path) as node:
        assert node.database.statistics().pid == 0
        assert await node.ask("one") == "1"
        assert await node.ask("objects") == str(len(FIRST_OBJECTS))
        assert await node.ask("numbers") == "16384 16384"
        assert await node.ask("numbers") == "16385 16385"
        assert node.database.statistics().pid > 0


async def test_what_is_agreed_on_when_the_process_is_gone_is_told_to_nobody(tmp_path: Path) -> None:
    async with served(tmp_path) as node, trio.open_nursery() as nursery:
        mine, its = socket.socketpair()
        line = NodeChannel(mine)
        calls = SessionCalls(line, node.database._ledger, node.store, lambda: True, lambda: None, nursery)
        calls.end()
        line.close()
        its.close()
        calls.begin(Propose(1, 60.0, SQL.encode(Reserve(0, 1))))  # as if it had been under way
        assert await node.ask("numbers") == "16385 16385"


async def test_the_parts_of_a_transaction_that_does_not_fit_are_discarded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sender, replies = trio.open_memory_channel(1)
    line, name = SimpleNamespace(say=sender.send_nowait), bytes(16)
    async with served(tmp_path) as node, trio.open_nursery() as nursery:
        calls = SessionCalls(
            line, node.database._ledger, node.store, lambda: True, node.database._commits.flush, nursery
        )
        monkeypatch.setattr(type(node.store), "disk_space", lambda _: (28 << 20, 20 << 20))
        monkeypatch.setattr(type(node.store), "growth_bytes", lambda _: 0)
        for number in range(16):
            calls.begin(Propose(number, 60.0, SQL.encode(Fragment(name, number, bytes(1 << 19), False))))
            if isinstance(await replies.receive(), Failure):
                break
        assert number == 14, "a quarter of the free space"
        assert await node.ask("one") == "1"
        with node.store.reading() as tables:
            assert tables.staged_bytes(name) == 0


async def test_by_tcp_the_owners_password_is_asked_for_and_wrong_ones_are_counted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ping_often(monkeypatch)
    async with served(tmp_path) as node:
        place = {"host": "127.0.0.1", "port": str(node.port), "sslmode": "require"}  # "prefer" would try twice
        for mode in ("require", "disable"):
            assert await node.ask("one", password="word of the owner", **place | {"sslmode": mode}) == "1"
        for wrong in ({"password": "another"}, {"user": "nobody", "password": "word of the owner"}):
            with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
                await node.ask("one", **place, **wrong)
        seen = lambda: node.database.statistics().wrong_passwords == 2  # noqa: E731  # the process is asked now and then
        await trio.to_thread.run_sync(wait_until, "both to be counted", seen)


async def test_who_comes_from_another_machine_knows_the_node_by_its_certificate(tmp_path: Path) -> None:
    pem = create_identity(tmp_path / "identity").derive_pem("sql-tls")
    other = create_identity(tmp_path / "other").derive_pem("sql-tls")
    async with served(tmp_path, pem=pem) as node:
        place = {"host": "127.0.0.1", "port": str(node.port), "password": "word of the owner", "sslmode": "verify-ca"}
        root = tmp_path / "root.pem"
        root.write_text(pem.partition("-----BEGIN PRIVATE KEY")[0])
        assert await node.ask("one", sslrootcert=str(root), **place) == "1"
        root.write_text(other.partition("-----BEGIN PRIVATE KEY")[0])
        with pytest.raises(psycopg.OperationalError, match="certificate verify failed"):
            await node.ask("one", sslrootcert=str(root), **place)


async def test_nobody_from_another_machine_speaks_in_clear(tmp_path: Path) -> None:
    accounts = NodeAccounts(StandaloneStore(tmp_path), "a password")
    assert not await accounts.trusts(Client("192.0.2.1", is_encrypted=True), "freecloud")
    assert not await accounts.trusts(Client("192.0.2.1", is_from_listener=True), "freecloud")
    assert not await accounts.trusts(Client("::ffff:127.0.0.1"), "freecloud")
    for elsewhere in ("192.0.2.1", "fe80::1%eth0", "::ffff:192.0.2.1"):
        with pytest.raises(FatalError, match="no encryption"):
            await accounts.trusts(Client(elsewhere), "freecloud")


async def test_an_idle_process_ends_and_nobody_misses_it(tmp_path: Path) -> None:
    async with served(tmp_path, NodeLimits(sql_idle_s=1)) as node:
        assert await node.ask("one") == "1"
        await node.wait_end()
        assert await node.ask("one") == "1"
        assert node.database.limits_reached() == {"sql_idle_s": 1}
        assert node.database.statistics().failures == 0


async def test_a_process_that_was_killed_is_followed_by_another_and_told_of(tmp_path: Path) -> None:
    async with served(tmp_path) as node:
        assert await node.ask("one") == "1"
        os.kill(node.database.statistics().pid, signal.SIGKILL)
        assert await node.ask("one") == "1"
        assert node.database.statistics().failures == 1
        assert "killed by signal 9" in node.events[0]


async def test_a_process_that_does_not_answer_is_killed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pings_max = database.PINGS_MAX
    ping_often(monkeypatch)
    async with served(tmp_path) as node:
        connection = await trio.to_thread.run_sync(node.connect)
        with monkeypatch.context() as meanwhile, pytest.raises(psycopg.OperationalError):
            meanwhile.setattr(database, "PINGS_MAX", pings_max)
            await trio.to_thread.run_sync(connection.execute, b"busy")
        assert await node.ask("one") == "1"
        assert "did not respond" in node.events[0]


async def test_who_reads_a_file_that_another_has_replaced_gets_no_answer(tmp_path: Path) -> None:
    """A node that was away is sent the tables as a whole; its sessions would go on with the old ones."""
    async with served(tmp_path) as node:
        connection = await trio.to_thread.run_sync(node.connect)
        state = node.store._state
        with closing(state.view().copy()) as copy, closing(state.receive()) as received:
            received.write(copy.read(0, copy.size_bytes))
            state.prepare(received)
        state.install_prepared()
        with pytest.raises(psycopg.OperationalError):
            await trio.to_thread.run_sync(connection.execute, b"objects")
        assert await node.ask("objects") == str(len(FIRST_OBJECTS))
        assert "replaced by a copy" in node.events[0]


async def test_who_wants_too_much_memory_is_refused_and_harms_nobody(tmp_path: Path) -> None:
    async with served(tmp_path, NodeLimits(sql_memory_mib=1024)) as node:
        with pytest.raises(psycopg.errors.OutOfMemory, match=r"limit\.sql-memory"):
            await node.ask("large")
        assert await node.ask("one") == "1"
        assert node.database.statistics().failures == 0


async def test_clients_are_told_when_the_node_stops(tmp_path: Path) -> None:
    async with served(tmp_path) as node:
        connection = await trio.to_thread.run_sync(node.connect)
        pid = node.database.statistics().pid
    with pytest.raises(psycopg.errors.AdminShutdown):
        connection.execute(b"one")
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


def test_sessions_without_a_daemon_have_a_nodes_defaults() -> None:
    assert wire_limits(NodeLimits()) == WireLimits()


async def test_the_owners_limits_hold_in_the_process_and_its_worker_and_are_counted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def exceed() -> None:
        with node.connect() as idle, node.connect() as other:
            idle.execute("BEGIN")
            with pytest.raises(psycopg.errors.ConfigurationLimitExceeded):
                other.execute("PREPARE a AS SELECT 1; PREPARE b AS SELECT 1")
            with pytest.raises(psycopg.errors.StatementTooComplex):
                other.execute(b"SELECT " + b"NOT " * PLAN_TEXT_MAX + b"true")
            hit = {"limit.sql-prepared": 1, "limit.sql-depth": 1, "limit.sql-idle-transaction": 1}
            wait_until("all to be counted", lambda: node.database.limits_hit() == hit)
            with pytest.raises(psycopg.errors.IdleInTransactionSessionTimeout):
                idle.execute("COMMIT")

    ping_often(monkeypatch)
    limits = NodeLimits(sql_prepared=1, sql_idle_transaction_s=1)
    async with served(tmp_path, limits, program=(sys.executable, "-m", "query.process")) as node:
        await trio.to_thread.run_sync(exceed)
