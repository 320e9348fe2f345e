"""No client learns of a commit that the standby lacks, although PostgreSQL itself would show it."""

# ruff: noqa: S608

from __future__ import annotations

import secrets
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing

import psycopg
import pytest

from daemon.config.home import Home
from tests.e2e.cluster import wait_until
from tests.e2e.managed_postgres import PATH, connect, wait_for_copies
from tests.e2e.postgres_clients import INTERRUPTIONS, Session, frozen, postmaster_of, processes_of, send_signal

DATABASE = "unreplicated"
ANSWER_S = 120.0
SILENCE_S = 0.2
"""The time that an answer which must not come is given, after a later one has arrived."""


@pytest.fixture(scope="module")
def database(shared_mesh):
    done = shared_mesh.nodes[0].run("db", "postgres", "create", DATABASE)
    assert done.status == 0, done.err
    shared_mesh.wait_applied()


@pytest.fixture
def chain(mesh, database):
    return wait_for_copies(mesh, 3)


@pytest.fixture
def table(chain):
    name = f"t{secrets.token_hex(4)}"
    with connect(chain[0], DATABASE) as connection:
        connection.execute(f"CREATE TABLE {name} (id int PRIMARY KEY)")
    return name


@pytest.fixture
def open_session():
    with ExitStack() as stack:
        options = "-c client_min_messages=error"  # hides PostgreSQL's warning from the client
        yield lambda node, name=DATABASE: stack.enter_context(closing(Session(node, name, options=options)))


def waiting_backends(primary):
    """Return the pids of the application's sessions whose commits wait for the standby."""
    titles = processes_of(primary).items()
    return [pid for pid, title in titles if f"app_{DATABASE}" in title and " waiting for " in title]


def begin_commit(primary, session, insert, interruption=""):
    """Return once the commit waits for the standby, or has timed out there."""
    for timeout_ms in (300, 3000, 30_000):
        before = warnings(primary)
        session.commit(insert, interruption, timeout_ms)
        try:
            while not waiting_backends(primary) and warnings(primary) == before:
                assert session.answer(0.02) is None, "the commit was acknowledged"
            return
        except psycopg.errors.QueryCanceled:
            continue  # it timed out before it reached its commit


def warnings(node):
    return (Home(node.home).postgres / "server.log").read_text().count("wait for synchronous replication")


def states(node):
    return [(each["node"], each["state"]) for each in node.client.get(PATH)["members"]]


def outcome(session, timeout_s):
    try:
        return session.answer(timeout_s)
    except psycopg.OperationalError:
        return "failed"


@pytest.mark.nightly_except("cancel request-own node", "timeout in a block-other node")
@pytest.mark.parametrize("place", [0, 2], ids=["own node", "other node"])
@pytest.mark.parametrize("interruption", INTERRUPTIONS)
def test_an_interrupted_commit_is_hidden_until_the_standby_has_it(chain, table, open_session, interruption, place):
    primary, node, insert = chain[0], chain[place], f"INSERT INTO {table} VALUES (1) ON CONFLICT DO NOTHING"
    own, sibling, retry, reader = (open_session(node) for _ in range(4))
    neighbour = open_session(node, "first")
    with frozen(*chain[1:]):
        begin_commit(primary, own, insert, interruption)
        retry.send(insert)
        own.interrupt(interruption, sibling, ANSWER_S)
        wait_until("the commit stops waiting", lambda: not waiting_backends(primary))
        reader.send(f"SELECT id FROM {table}")
        neighbour.send("SELECT 1")
        assert neighbour.answer(ANSWER_S) == [("1",)]
        assert (reader.answer(SILENCE_S), retry.answer(0)) == (None, None)
        assert interruption == "leave" or outcome(own, 0) in (None, "failed")
    assert (reader.answer(ANSWER_S), retry.answer(ANSWER_S)) == ([("1",)], [])
    if interruption not in ("leave", "pg_terminate_backend"):
        assert own.answer(ANSWER_S) == []


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("setting", "statement"),
    [
        ("transaction_timeout", "INSERT INTO {} VALUES (1)"),
        ("statement_timeout", "INSERT INTO {} VALUES (1)"),
        ("statement_timeout", "CREATE INDEX CONCURRENTLY ON {} (id)"),
        ("lock_timeout", "INSERT INTO {} VALUES (1)"),
        ("idle_in_transaction_session_timeout", "BEGIN; INSERT INTO {} VALUES (1); COMMIT"),
        ("client_connection_check_interval", "INSERT INTO {} VALUES (1)"),
    ],
)
def test_no_other_timeout_ends_a_commit_early(chain, table, open_session, setting, statement):
    own = open_session(chain[0])
    own.connection.execute(f"SET {setting} = '1s'")
    with frozen(*chain[1:]):
        begin_commit(chain[0], own, statement.format(table))
        assert own.answer(2) is None
    assert outcome(own, ANSWER_S) is not None


def test_an_application_cannot_prepare_transactions_or_silence_the_warning(chain):
    with connect(chain[0], DATABASE) as connection:
        for setting in ("log_min_messages = panic", "lc_messages = 'POSIX'"):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                connection.execute(f"SET {setting}")
        with pytest.raises(psycopg.Error, match="prepared transactions are disabled"):
            connection.execute("BEGIN; PREPARE TRANSACTION 'one'")


def read_ids(node, table):
    with connect(node, DATABASE) as connection:
        return connection.execute(f"SELECT id FROM {table}").fetchall()


@pytest.mark.nightly
@pytest.mark.parametrize("victim", ["backend", "postmaster"])
def test_a_restarted_primary_admits_nobody_before_a_barrier(chain, table, open_session, victim):
    primary, insert = chain[0], f"INSERT INTO {table} VALUES (1) ON CONFLICT DO NOTHING"
    own, retry, old = open_session(primary), open_session(chain[2]), postmaster_of(primary)
    with ThreadPoolExecutor() as pool:
        with frozen(*chain[1:]):
            begin_commit(primary, own, insert)
            retry.send(insert)
            send_signal(old if victim == "postmaster" else waiting_backends(primary), signal.SIGKILL)
            assert (outcome(own, ANSWER_S), outcome(retry, ANSWER_S)) == ("failed", "failed")
            reads = [pool.submit(read_ids, node, table) for node in (primary, chain[2])]
            wait_until("a new process", lambda: postmaster_of(primary) not in ([], old))
            wait_until("it has started", lambda: states(primary)[0][1] in ("waiting", "serving"))
            assert not wait(reads, 3 * SILENCE_S).done
        assert [each.result() for each in reads] == [[(1,)], [(1,)]]


@pytest.mark.nightly
def test_a_primary_whose_folder_is_deleted_is_replaced_when_both_replicas_have_answered(mesh, chain, table):
    primary, standby, spare = chain
    with connect(primary, DATABASE) as connection:
        connection.execute(f"INSERT INTO {table} VALUES (1)")
    (data,) = Home(primary.home).postgres.glob("*/work/data")
    with ThreadPoolExecutor() as pool:
        with frozen(spare):
            with frozen(primary):
                shutil.rmtree(data, ignore_errors=True)  # its node may begin to delete it too
            wait_until("it has stopped", lambda: states(standby)[0][1] in ("broken", "stopped"))
            reads = [pool.submit(read_ids, node, table) for node in chain]
            assert not wait(reads, SILENCE_S).done and states(standby)[0][0] == primary.name
        assert [each.result() for each in reads] == [[(1,)]] * 3
    assert wait_for_copies(mesh, 3)[2] is primary


@pytest.mark.nightly
def test_a_standby_whose_folder_is_deleted_is_copied_again(mesh, chain, table):
    primary, standby, spare = chain
    (data,) = Home(standby.home).postgres.glob("*/work/data")
    with frozen(standby):
        shutil.rmtree(data, ignore_errors=True)
    wait_until("the old folder is deleted", lambda: not data.parents[1].exists())
    assert wait_for_copies(mesh, 3) == [primary, spare, standby]
    assert read_ids(standby, table) == []


@pytest.mark.nightly
def test_a_replica_whose_wal_receiver_hangs_is_reported(mesh, chain, table):
    primary, standby, _ = chain
    receiver = [pid for pid, name in processes_of(standby).items() if "walrec" in name]
    send_signal(receiver, signal.SIGSTOP)
    try:
        with connect(primary, DATABASE) as connection:
            connection.execute(f"INSERT INTO {table} VALUES (1)")
        wait_until("it is noticed", lambda: not primary.client.get(PATH)["can_fail_over"], ANSWER_S)
        wait_until("status needs the others", lambda: primary.status()["tolerance"]["can_lose"] == [standby.name])
    finally:
        send_signal(receiver, signal.SIGCONT)
    assert wait_for_copies(mesh, 3) == chain
