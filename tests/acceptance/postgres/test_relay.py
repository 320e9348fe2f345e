"""Clients of the managed server get PostgreSQL's behaviour through the primary's node and through another."""

import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor, wait

import psycopg
import pytest

from daemon.config.home import Home
from daemon.sql.sql_access import socket_url
from tests.e2e.cluster import wait_until
from tests.e2e.managed_postgres import connect, programs_of, wait_for_copies

SLEEP = "SELECT pg_sleep(600) AS relayed"
SLEEPERS = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query = %s"


@pytest.fixture(params=["primary", "other"])
def node(mesh, request):
    return wait_for_copies(mesh, 3)[0 if request.param == "primary" else 2]


def wait_for_sleepers(node, count):
    with connect(node) as observer:
        wait_until(f"{count} statements sleep", lambda: observer.execute(SLEEPERS, [SLEEP]).fetchone() == (count,))


@pytest.mark.parametrize("sslmode", ["disable", "require"])
def test_bulk_data_passes_in_both_directions(node, sslmode):
    url, lines = node.client.get("/v1/db/url")["tcp"], os.urandom(2_000_000).hex("\n", 50) + "\n"
    with psycopg.connect(url, dbname="first", sslmode=sslmode) as connection:
        connection.execute("CREATE TEMPORARY TABLE lines (line text)")
        with connection.cursor().copy("COPY lines FROM STDIN") as copy:
            copy.write(lines)
        with connection.cursor().copy("COPY lines TO STDOUT") as copy:
            assert b"".join(copy) == lines.encode()
        assert connection.execute("SELECT %s::text", [lines]).fetchone() == (lines,)


def test_options_reach_the_server_and_replication_is_refused(node):
    with connect(node, options=r"-c search_path=a,\ b --work-mem=7MB") as connection:
        settings = connection.execute("SELECT current_setting('search_path'), current_setting('work_mem')").fetchone()
        assert settings == ("a, b", "7MB")
    with pytest.raises(psycopg.OperationalError, match='invalid value for parameter "work_mem"'):
        connect(node, options="-c work_mem=much")
    with pytest.raises(psycopg.OperationalError, match="replication is not supported"):
        connect(node, replication="database")
    with pytest.raises(psycopg.OperationalError, match='unrecognized configuration parameter "replication"'):
        connect(node, options="-c replication=database")


def test_a_cancel_request_keeps_the_session(node):
    with ThreadPoolExecutor() as threads, connect(node) as connection:
        sleeping = threads.submit(connection.execute, SLEEP)
        wait_for_sleepers(node, 1)
        connection.cancel_safe()
        assert isinstance(sleeping.exception(), psycopg.errors.QueryCanceled)
        assert connection.execute("SELECT 1").fetchone() == (1,)


def test_a_client_of_protocol_3_2_can_log_in_and_cancel(node):
    target = psycopg.conninfo.make_conninfo(socket_url(Home(node.home)), dbname="first")
    command = [programs_of(node) / "psql", f"{target} max_protocol_version=latest", "-Xc", SLEEP]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as psql:
        wait_for_sleepers(node, 1)
        psql.send_signal(signal.SIGINT)
        assert "canceling statement due to user request" in psql.communicate(timeout=60)[1]


def test_a_session_on_another_node_does_not_pass_through_that_nodes_daemon(mesh):
    node = wait_for_copies(mesh, 3)[2]

    def answers_without_the_daemon():
        with ThreadPoolExecutor() as threads, connect(node) as connection:
            node.signal_daemon(signal.SIGSTOP)
            try:
                done, _ = wait([threads.submit(connection.execute, "SELECT 1")], timeout=1)
            finally:
                node.signal_daemon(signal.SIGCONT)
        return [each.result().fetchone() for each in done] == [(1,)]

    wait_until("a session uses the side link", answers_without_the_daemon, poll_s=1)


@pytest.mark.nightly
def test_the_statement_of_a_client_that_has_left_is_cancelled(node):
    with connect(node) as connection:
        connection.pgconn.send_query(SLEEP.encode())
        wait_for_sleepers(node, 1)
        connection.close()
    wait_for_sleepers(node, 0)
