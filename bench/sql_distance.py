"""The `distant` part of `bench.sql`: linearizable reads by key with a 20 ms round trip between any two nodes.

The meshes have three voters, and five voters with an observer. pgbench reads at the leader, at a follower and at the
observer, alone and beside a client that updates the same table at the leader without a pause.
"""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from itertools import product
from pathlib import Path
from random import Random

from bench.harness import Figure, Run
from bench.meshes import leader_of, scratch, unmeasured
from bench.samples import NotMeasuredError, median, tail
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.internet import internet
from tests.e2e.namespaces import missing

ROUND_TRIP_MS = 20
MESH_PORT = 6750
P99_S = 0.05
ROWS = 10_000

TABLE = f"""CREATE TABLE balances (id int PRIMARY KEY, amount int NOT NULL);
INSERT INTO balances SELECT n, 0 FROM generate_series(1, {ROWS}) AS n"""
UPDATE = "UPDATE balances SET amount = amount + 1 WHERE id = %s"
READ = f"\\set id random(1, {ROWS})\nSELECT amount FROM balances WHERE id = :id;\n"

READERS = {
    "1 client": ("--client=1",),
    "16 clients": ("--client=16",),
    "5 reads a second": ("--client=1", "--rate=5"),  # most of these find the leader's lease expired
}


@contextmanager
def distant_mesh(folder: Path, count: int, round_trip_ms: float = ROUND_TRIP_MS) -> Iterator[Cluster]:
    """Start a mesh in network namespaces, with this round trip between any two of its nodes.

    Raises:
        NotMeasuredError: This machine cannot make such a network, or the mesh did not start.
    """
    if why := missing():
        raise NotMeasuredError(why)
    with unmeasured(), internet(folder) as net:
        for number in range(count):
            machine = net.machine(delay_ms=round_trip_ms / 2)
            node = net.node(machine, f"n{number + 1}")
            flags = ("--discovery", "none", "--listen", f"{machine.address}:{MESH_PORT}")
            done = node.join(net.cluster.token(), *flags) if number else node.up(*flags)
            if done.status:
                raise NotMeasuredError(f"{node.name} did not start: {done.err}")
        net.cluster.settle()
        yield net.cluster


def measure_distant(run: Run) -> None:
    if why := missing():
        run.skip(f"distant: {why}")
        return
    for count, roles in ((3, ("leader", "follower")), (6, ("leader", "follower", "observer"))):
        with scratch() as folder, distant_mesh(folder, count) as ours:
            with connect(leader_of(ours)) as connection:
                connection.execute(TABLE)
            for role, has_writer, readers in product(roles, (False, True), READERS):
                name = f"distant read, {role} of {count} nodes, {readers}{', beside a writer' if has_writer else ''}"
                run.note(name)
                with writer(leader_of(ours), UPDATE) if has_writer else nullcontext():
                    took = _read_times(_node_in(ours, role), READERS[readers], seconds=run.count)
                basis, slow_s = tail(took)
                run.figure(Figure(name, slow_s, "s", f"{basis}, median {median(took) * 1000:.1f} ms", P99_S))


def _node_in(ours: Cluster, role: str) -> Daemon:
    leader = leader_of(ours)
    if role == "leader":
        return leader
    voters = leader.status()["quorum"]["voters"]
    return next(node for node in ours.nodes if node is not leader and (node.name in voters) == (role == "follower"))


@contextmanager
def writer(node: Daemon, update: str) -> Iterator[None]:
    """Update random rows through this node, one after another, until the block ends."""
    stop, rng = threading.Event(), Random(0)

    def write() -> None:
        while not stop.is_set():
            connection.execute(update.encode(), (rng.randint(1, ROWS),))

    with connect(node) as connection, ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            yield
        finally:
            stop.set()
            writing.result()


def _read_times(node: Daemon, options: tuple[str, ...], *, seconds: int) -> list[float]:
    """Return the seconds that each read took, from the moment when all clients had prepared their statement.

    pgbench prepares in each client's first transaction, and serves no other client meanwhile.
    """
    url = node.run("db", "url").out.strip()
    with scratch() as folder:
        words = ["pgbench", "--protocol=prepared", "--no-vacuum", "--log", "--file=-", f"--time={seconds + 1}"]
        done = subprocess.run([*words, *options, url], input=READ, cwd=folder, capture_output=True, text=True)
        if done.returncode:
            raise NotMeasuredError(f"pgbench failed: {done.stderr.strip()[-300:]}")
        lines = [map(int, line.split()) for log in folder.iterdir() for line in log.read_text().splitlines()]
    first_ends: dict[int, int] = {}
    reads = []
    for client, _, took_us, _, end_s, end_us, *lag_us in lines:  # with --rate, the time includes the schedule's lag
        end = end_s * 1_000_000 + end_us
        first_ends.setdefault(client, end)
        reads.append((end, took_us - sum(lag_us)))
    prepared = max(first_ends.values(), default=0)
    return [took_us / 1e6 for end, took_us in reads if end - took_us >= prepared]
