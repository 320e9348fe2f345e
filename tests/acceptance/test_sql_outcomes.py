"""What clients are told of changes that a fault meets on their way is what three real daemons have afterwards."""

from __future__ import annotations

import signal
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from bench.meshes import scratch
from consensus.fsm.deferred_commits import DEFERRED_S
from query.execution.commit.proposal import COMMIT_S
from query.locking.insert_locks import STREAM
from tests.acceptance.test_sql_guarantees import DONE, told
from tests.acceptance.test_sql_locks import leader_first
from tests.e2e.bank_clients import UNKNOWN, connect
from tests.e2e.cluster import WAIT_S, Cluster, Daemon, cluster, wait_until
from tests.e2e.inserter import Inserter
from tests.e2e.sql_kills import kill_sessions


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    with scratch() as folder, cluster(folder) as made:
        made.start(3)
        with connect(made.nodes[0]) as client:
            client.execute("CREATE TABLE stream (node text, number int); CREATE TABLE marks (mark text)")
        yield made


def rows_of_all(mesh: Cluster, table: str) -> Counter[tuple[int | str, ...]]:
    """They are the same at each node, once each could lock the table and write: no permit is left of the dead."""
    with ExitStack() as stack:
        clients = [stack.enter_context(closing(connect(node))) for node in mesh.nodes]
        for client in clients:
            client.execute(f"SET lock_timeout = '{WAIT_S:g}s'".encode())
            client.execute(f"BEGIN; LOCK {table}; INSERT INTO {table} DEFAULT VALUES; COMMIT".encode())
        first, *others = [Counter(client.execute(f"TABLE {table}".encode())) for client in clients]
    assert others == [first, first]
    return first


def reads(node: Daemon) -> bool:
    return "rows" in node.client.post("/v1/db/query", {"sql": "TABLE marks"})


def see_streams(inserters: Sequence[Inserter]) -> None:
    """Until each has earned a permit, and the lease is over that its login had asked for."""

    def see_more() -> None:
        wanted = [(each, each.done + STREAM) for each in inserters]
        wait_until("inserts by all", lambda: all(each.done > done for each, done in wanted), poll_s=0.01)

    see_more()
    until = time.monotonic() + 3 * DEFERRED_S
    while time.monotonic() < until:
        see_more()


def test_no_insert_is_lost_whoever_dies_while_permits_are_out_and_commits_deferred(mesh: Cluster) -> None:
    with ExitStack() as stack:
        inserters = [stack.enter_context(Inserter(node)) for node in mesh.nodes]
        for place in (0, 1):
            see_streams(inserters)
            node = leader_first(mesh)[place]
            node.kill_daemon()
            assert node.up().status == 0
            see_streams(inserters)
            assert kill_sessions(leader_first(mesh)[place])
        see_streams(inserters)
    rows = rows_of_all(mesh, "stream")
    assert [mistake for each in inserters for mistake in each.wrong(rows)] == []


@pytest.mark.nightly
def test_what_is_under_way_when_the_majority_falls_silent_is_told_08007(mesh: Cluster) -> None:
    """It takes `COMMIT_S`: for so long the node tries to learn the outcome."""
    leader, *others = leader_first(mesh)
    insert = "INSERT INTO marks VALUES ('alone')"
    with ExitStack() as stack:
        block, alone, refused = [stack.enter_context(closing(connect(leader))) for _ in range(3)]
        alone.prepare_threshold = 0
        assert told(alone, insert) == told(refused, "SET freecloud.read_level = quorum") == DONE
        assert told(block, "BEGIN; INSERT INTO marks VALUES ('first'); INSERT INTO marks VALUES ('second')") == DONE
        for node in others:
            node.signal_daemon(signal.SIGSTOP)
            stack.callback(node.signal_daemon, signal.SIGCONT)
        threads = ThreadPoolExecutor(3)
        texts = "COMMIT", insert, "INSERT INTO marks VALUES ('refused')"
        answers = threads.map(told, (block, alone, refused), texts, timeout=COMMIT_S + WAIT_S)
        threads.shutdown(wait=False)  # one that hangs ends with the mesh
        of_block, of_alone, of_refused = answers
    # The later of the two is not sent at all if the node has only one session of the ledger.
    assert UNKNOWN in (of_block, of_alone) and of_refused == "57P03"
    wait_until("all have a quorum again", lambda: all(map(reads, mesh.nodes)))
    rows, may_be = rows_of_all(mesh, "marks"), {UNKNOWN: (0, 1), "57P03": (0,)}
    assert rows["first",] == rows["second",] and rows["first",] in may_be[of_block]
    assert rows["alone",] - 1 in may_be[of_alone]
    assert rows["refused",] == 0
