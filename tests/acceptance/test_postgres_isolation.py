"""A PostgreSQL primary that cannot learn of a promotion stops serving reads."""

import signal

import psycopg
import pytest

from bench.meshes import scratch
from tests.e2e.cluster import wait_until
from tests.e2e.managed_postgres import PATH, connect, postgres_cluster, wait_for_copies
from tests.e2e.mounts import can_mount, fill, small_disk

pytestmark = [pytest.mark.nightly, pytest.mark.default_timing, pytest.mark.deadline(600)]


def has_ended(session):
    try:
        session.execute("SELECT 1")
    except psycopg.OperationalError:
        return True
    return False


def test_a_primary_without_a_quorum_and_a_standby_ends_its_sessions():
    with scratch() as folder, postgres_cluster(folder, 3) as mesh:
        primary, *others = wait_for_copies(mesh, 3)
        with connect(primary) as session:
            session.execute("CREATE TABLE kept AS SELECT 1")
            for node in others:
                node.signal_daemon(signal.SIGSTOP)
            wait_until("the session ends", lambda: has_ended(session))
        for node in others:
            node.signal_daemon(signal.SIGCONT)
        wait_for_copies(mesh, 3)
        with connect(primary) as session:
            assert session.execute("TABLE kept").fetchall() == [(1,)]


def test_a_primary_with_a_full_disk_is_replaced_and_ends_its_sessions():
    with scratch() as folder:
        if not can_mount(folder / "probe"):
            pytest.skip("needs root to mount a file system")
        with small_disk(folder / "n1", 900 << 20) as disk, postgres_cluster(folder, 3) as mesh:
            primary, standby, _ = wait_for_copies(mesh, 3)
            with connect(primary) as session:
                session.execute("CREATE TABLE kept AS SELECT 1")
                fill(disk)
                wait_until("a promotion", lambda: standby.client.get(PATH)["members"][0]["node"] == standby.name)
                wait_until("the session ends", lambda: has_ended(session))
            with connect(standby) as session:
                assert session.execute("DELETE FROM kept").rowcount == 1
