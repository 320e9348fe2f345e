"""A primary that stops or crashes is replaced, and rejoins with its files."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import count

import psycopg
import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from daemon.postgres.data_directory import CONTROL_STATE, SHUT_DOWN
from scheduler.postgres.lease import LEASE_S
from scheduler.postgres.settings import WAL_KEEP_KB
from scheduler.runtimes.shim_memory import descendants
from tests.acceptance.postgres.test_operations import printed
from tests.e2e.cluster import wait_until
from tests.e2e.managed_postgres import COPIES_S, PATH, connect, postgres_cluster, wait_for_copies
from tests.e2e.postgres_clients import Session, frozen, postmaster_of, processes_of, send_signal, superuser_on

SEGMENT_KB = 8 << 10


@contextmanager
def keeping_files(*nodes):
    """Check that the members on these nodes have the same file for a system catalog after the block."""

    def path_on(node):
        (path,) = Home(node.home).postgres.glob("*/work/data/base/1/1255")
        return path

    with ExitStack() as stack:
        held = [stack.enter_context(path_on(node).open("rb")) for node in nodes]  # so that no inode is reused
        yield
        assert [path_on(node).stat().st_ino for node in nodes] == [os.fstat(each.fileno()).st_ino for each in held]


def senders_of(primary):
    """Return the pid of each replica's WAL sender by name. PostgreSQL itself knows only the pids in its sandbox."""
    with superuser_on(primary, "postgres") as session:
        rows = session.execute("SELECT application_name, client_port FROM pg_stat_replication").fetchall()
    titles = processes_of(primary).items()
    return {name: pid for name, port in rows for pid, title in titles if f"127.0.0.1({port})" in title}


def test_sigterm_hands_over_with_the_commits_that_waited_for_no_replica(mesh):
    primary, standby, spare = wait_for_copies(mesh, 3)
    acknowledged = []

    def write():
        with suppress(psycopg.OperationalError), connect(spare) as session:
            session.execute("SET synchronous_commit = local; CREATE TABLE handed_over (id int, body text)")
            for number in count():
                session.execute("INSERT INTO handed_over VALUES (%s, repeat('x', 20000))", (number,))
                acknowledged.append(number)

    with keeping_files(*mesh.nodes):
        with ThreadPoolExecutor() as pool:
            writing = pool.submit(write)
            wait_until("some commits", lambda: len(acknowledged) > 10 or writing.done())
            primary.signal_daemon(signal.SIGTERM)
            wait_until("the daemon ends", lambda: primary.pid is None)
            writing.result()
        status = spare.client.get(PATH)
        assert (status["members"][0]["node"], status["reason"]) == (standby.name, f"{primary.name} is stopping")
        assert status["members"][2]["role"] == "spare"  # it needs no rewind
        with connect(spare) as session:
            assert set(acknowledged) <= {row for (row,) in session.execute("SELECT id FROM handed_over")}
            session.execute("DROP TABLE handed_over")
        assert primary.up().status == 0
        assert wait_for_copies(mesh, 3) == [standby, spare, primary]
    with superuser_on(primary, "postgres") as session:
        wait_until("its slots are dropped", lambda: not session.execute("TABLE pg_replication_slots").fetchall())


@pytest.mark.nightly
def test_a_hand_over_goes_on_if_the_padding_of_the_last_segment_does_not_arrive(mesh):
    primary, *replicas = wait_for_copies(mesh, 3)
    (control,) = Home(primary.home).postgres.glob("*/work/data/global/pg_control")
    senders = senders_of(primary).values()
    receivers = [pid for node in replicas for pid, title in processes_of(node).items() if "walreceiver" in title]
    with superuser_on(primary, "first") as session:
        session.execute("SELECT pg_switch_wal()")
    with connect(primary) as session:
        session.execute("CREATE TABLE padded AS SELECT 1 AS id")
        send_signal(receivers, signal.SIGSTOP)
        session.execute("SET synchronous_commit = local; INSERT INTO padded VALUES (2)")
    primary.signal_daemon(signal.SIGTERM)
    wait_until("the last checkpoint", lambda: CONTROL_STATE.unpack_from(control.read_bytes()) == (SHUT_DOWN,))
    send_signal(senders, signal.SIGSTOP)  # the replicas get only what is on its way
    send_signal(receivers, signal.SIGCONT)
    wait_until("the daemon ends", lambda: primary.pid is None)
    status = replicas[0].client.get(PATH)
    assert primary.up().status == 0
    assert (status["members"][0]["node"], status["reason"]) == (replicas[0].name, f"{primary.name} is stopping")
    assert wait_for_copies(mesh, 3) == [*replicas, primary]
    with connect(primary) as session:
        assert session.execute("TABLE padded").fetchall() == [(1,), (2,)]


@pytest.mark.nightly
def test_a_paused_primary_gives_no_old_rows_to_its_open_sessions(mesh):
    primary, standby, _ = wait_for_copies(mesh, 3)
    with connect(primary) as session:
        session.execute("CREATE TABLE paused AS SELECT 'old' AS age")
    with closing(Session(primary)) as early, closing(Session(primary)) as late:
        daemon, others = primary.pid, set(descendants(primary.pid)) - set(processes_of(primary))
        try:
            send_signal([daemon, *others], signal.SIGSTOP)
            with frozen(primary):
                wait_until("a failover", lambda: standby.client.get(PATH)["members"][0]["node"] != primary.name, 120)
                with connect(standby) as session:
                    session.execute("UPDATE paused SET age = 'new'")
                early.send("TABLE paused")
            send_signal(others, signal.SIGCONT)  # the worst order: the daemon, which would stop the server, comes last
            late.send("TABLE paused")
            assert (early.answer(1), late.answer(0)) == (None, None)
        finally:
            send_signal([*others, daemon], signal.SIGCONT)
        for each in (early, late):
            with pytest.raises(psycopg.OperationalError):
                each.answer(COPIES_S)
    wait_for_copies(mesh, 3)
    with connect(primary) as session:
        assert session.execute("TABLE paused").fetchall() == [("new",)]


@pytest.mark.nightly
def test_a_crashed_primary_is_rewound_and_the_replica_that_is_furthest_takes_over(mesh):
    primary, standby, spare = wait_for_copies(mesh, 3)

    senders = senders_of(primary)
    (folder,) = Home(standby.home).postgres.glob("*/work")
    with keeping_files(*mesh.nodes):
        with connect(primary) as session:
            send_signal([senders[f"member_{folder.parent.name}"]], signal.SIGSTOP)
            session.execute("CREATE TABLE rewound AS SELECT 1 AS id")  # only the spare acknowledges it
            send_signal(senders.values(), signal.SIGSTOP)
            session.execute("SET synchronous_commit = local; INSERT INTO rewound VALUES (2)")
        primary.destroy()
        with connect(standby) as session:
            assert session.execute("TABLE rewound").fetchall() == [(1,)]
            session.execute("INSERT INTO rewound VALUES (3)")
        assert primary.up().status == 0
        assert wait_for_copies(mesh, 3) == [spare, standby, primary]
    with superuser_on(primary, "first") as session:
        wait_until("the replay", lambda: session.execute("TABLE rewound").fetchall() == [(1,), (3,)])


@pytest.mark.nightly
def test_a_silent_primary_is_rewound_although_much_wal_follows_its_last_checkpoint(mesh):
    primary, standby, _ = wait_for_copies(mesh, 3)
    with superuser_on(primary, "first") as session:
        session.execute("CHECKPOINT")
        for _ in range(WAL_KEEP_KB // SEGMENT_KB + 4):
            session.execute("SELECT pg_logical_emit_message(true, 'a', 'b')")
            session.execute("SELECT pg_switch_wal()")
    home = Home(primary.home).postgres
    wait_until("the archive", lambda: not any(home.glob("*/work/data/pg_wal/archive_status/*.ready")), COPIES_S)
    with keeping_files(*mesh.nodes):
        primary.signal_daemon(signal.SIGSTOP)
        try:
            wait_until("a promotion", lambda: standby.client.get(PATH)["members"][0]["node"] != primary.name, COPIES_S)
        finally:
            primary.signal_daemon(signal.SIGCONT)
        assert wait_for_copies(mesh, 3)[2] == primary


@pytest.mark.nightly
def test_a_promoted_replica_does_not_restart_for_its_higher_connection_limit(mesh):
    node = wait_for_copies(mesh, 3)[0]
    printed(node, "set", "max_connections=50")
    printed(node, "set", "work_mem=8MB")
    standby = wait_for_copies(mesh, 3)[1]
    process = postmaster_of(standby)
    printed(node, "switchover")
    printed(node, "set", "--reset", "work_mem")  # it returns when no member needs a restart
    assert (wait_for_copies(mesh, 3)[0], postmaster_of(standby)) == (standby, process)
    printed(node, "set", "--reset", "max_connections")


@pytest.mark.parametrize("place", [1, 2])
def test_commits_do_not_wait_for_one_replica(mesh, place):
    chain = wait_for_copies(mesh, 3)
    epoch = chain[0].client.get(PATH)["epoch"]
    with frozen(chain[place]), connect(chain[0]) as session:
        session.execute(f"CREATE TABLE without_{place} AS SELECT 1 AS id")
        assert chain[0].client.get(PATH)["epoch"] == epoch


@pytest.mark.nightly
def test_a_setting_restarts_one_member_at_a_time(mesh):
    with keeping_files(*mesh.nodes):
        for words, size in ((["shared_buffers=64MB"], "64MB"), (["--reset", "shared_buffers"], "128MB")):
            primary, standby, spare = wait_for_copies(mesh, 3)
            assert "PostgreSQL was restarted" in printed(primary, "set", *words)["text"]
            assert wait_for_copies(mesh, 3)[2] == primary  # either replica may have taken over
            started = []
            for node in (spare, standby, primary):
                with superuser_on(node, "postgres") as session:
                    assert session.execute("SHOW shared_buffers").fetchone() == (size,)
                    started += session.execute("SELECT pg_postmaster_start_time()").fetchone()
            assert started == sorted(started)


@pytest.mark.nightly
def test_the_primary_keeps_its_role_when_all_nodes_stop(mesh):
    chain = wait_for_copies(mesh, 3)
    with keeping_files(*mesh.nodes):
        for node in reversed(chain):
            node.signal_daemon(signal.SIGTERM)
        wait_until("the daemons end", lambda: all(node.pid is None for node in chain))
        for node in chain:
            assert node.up().status == 0
        assert wait_for_copies(mesh, 3) == chain


@pytest.mark.nightly
def test_a_copy_passes_over_a_damaged_primary_which_is_then_replaced(mesh):
    primary, standby, spare = wait_for_copies(mesh, 3)
    with superuser_on(primary, "first") as session:
        session.execute("CREATE TABLE damaged AS SELECT generate_series(1, 1000) AS id")
        session.execute("VACUUM FREEZE damaged")
        session.execute("CHECKPOINT")
        (path,) = session.execute("SELECT pg_relation_filepath('damaged')").fetchone()
    (file,) = Home(primary.home).postgres.glob(f"*/work/data/{path}")
    with file.open("r+b") as pages:
        pages.seek(5000)
        pages.write(b"damage")
    (version,) = Home(spare.home).postgres.glob("*/work/data/PG_VERSION")
    version.unlink()
    wait_until("the damaged copy is deleted", lambda: not file.exists(), 2 * COPIES_S, 0.5)
    assert wait_for_copies(mesh, 3) == [standby, spare, primary]
    for node in mesh.nodes:
        with superuser_on(node, "first") as session:
            assert session.execute("SELECT sum(id) FROM damaged").fetchone() == (500500,)


@pytest.mark.nightly
def test_the_primary_of_two_nodes_answers_without_a_quorum():
    with scratch() as folder, postgres_cluster(folder, 2) as pair:
        primary, standby = wait_for_copies(pair, 2)
        assert primary.run("nodes", "main", "--wait-for-both").status == 0
        with connect(primary) as session:
            standby.kill_daemon()
            wait_until("the quorum is lost", lambda: not primary.status()["quorum"]["has_quorum"])
            assert session.execute("SELECT 1 FROM pg_sleep(%s)", (2 * LEASE_S,)).fetchall() == [(1,)]
        connect(primary).close()
        assert standby.up().status == 0
