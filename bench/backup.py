"""The time and memory of a backup, its verification and its restore, beside restic's.

A mesh of three nodes holds `--count` MB: 80% in two large files, 14% in files of 1 MB, 1% in files of 4 KB, and 5% in
SQL rows, a fifth of them in a sharded table. Only the rows' hex digits compress. It is restored into a new mesh of
three nodes. restic saves the same bytes from local files to a local repository, checks them, and restores one copy,
whereas the mesh writes three. The command's peak includes the 64 MiB that deriving the key from the passphrase takes.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path
from subprocess import DEVNULL, PIPE

from bench.harness import Claim, Figure, Peer, Run, main
from bench.machine import ROOT
from bench.meshes import mesh, pid_of, scratch
from bench.processes import peak_mib, processes, resident_mb, tree
from bench.samples import NotMeasuredError
from cli.backup.passphrase import VARIABLE
from cli.storage.parallel import in_parallel
from daemon.files.object_paths import path_of
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import COMMAND, Cluster, Daemon

MB, MIB = 1_000_000, 2**20
NODES = 3
BUCKET = "bench"
PASSPHRASE = "a passphrase for the benchmark"

ROW_BYTES = 1000
ROWS_AT_ONCE = 5000
TABLES = {"whole": (0.04, ""), "sharded": (0.01, " WITH (shard_key = id)")}
"""Each table's share of the data, and its options."""

SAMPLE_S = 0.05
RESTIC = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "freecloud-tests/restic/bin/restic"


@dataclass(frozen=True, slots=True)
class Cost:
    seconds: float
    command_mb: float  # peak RSS
    node_mb: float  # the largest sampled RSS of a daemon together with its children; 0 without a mesh


def measure(run: Run) -> None:
    with scratch() as folder:
        if shutil.disk_usage(folder).free < 6 * run.count * MB:
            raise NotMeasuredError(f"it needs {6 * run.count} MB of disk space")
        _write_data(folder / "data", run.count * MB)
        restic, ours = _restic(folder), _ours(run, folder)
    absent = Peer("restic", reason="it is not installed; run `tests/system-packages.sh nightly`")
    for name, cost in ours.items():
        seconds = Peer("restic", restic[name].seconds) if restic else absent
        memory = Peer("restic", restic[name].command_mb) if restic else absent
        run.figure(Figure(name, cost.seconds, "s", "one run", None, seconds))
        run.figure(Figure(f"{name}, peak RSS of the command", cost.command_mb, "MB", "one run", None, memory))
        if cost.node_mb:
            basis = "the largest node, with its SQL processes"
            run.figure(Figure(f"{name}, peak RSS of a node", cost.node_mb, "MB", basis))


def _write_data(folder: Path, size_bytes: float) -> None:
    (folder / "files").mkdir(parents=True)
    sizes = [int(0.4 * size_bytes)] * 2 + [MB] * int(0.14 * size_bytes / MB) + [4000] * int(0.01 * size_bytes / 4000)
    for number, file_bytes in enumerate(sizes):
        with (folder / "files" / str(number)).open("wb") as file:
            for start in range(0, file_bytes, MB):
                file.write(os.urandom(min(MB, file_bytes - start)))
    for table, (share, _) in TABLES.items():
        with (folder / table).open("w") as rows:
            for number in range(int(share * size_bytes / ROW_BYTES)):
                rows.write(f"{number}\t{os.urandom(ROW_BYTES // 2).hex()}\n")


def _ours(run: Run, folder: Path) -> dict[str, Cost]:
    archive, costs = str(folder / "mesh.fcbackup"), {}

    def step(name: str, nodes: Sequence[Daemon]) -> None:
        run.note(name)
        home = {"FREECLOUD_HOME": str(nodes[0].home)} if nodes else {}
        costs[name] = _cost([*COMMAND, "backup", name, archive], {VARIABLE: PASSPHRASE} | home, nodes)

    with scratch() as homes, mesh(homes, NODES) as source:
        run.note("loading the mesh")
        _load(source.nodes[0], folder / "data")
        shutil.rmtree(folder / "data")
        expected = _totals(source)
        step("create", source.nodes)
    step("verify", ())
    with scratch() as homes, mesh(homes, NODES) as target:
        step("restore", target.nodes)
        if (found := _totals(target)) != expected:
            raise NotMeasuredError(f"the restored mesh has {found}, and the original had {expected}")
    return costs


def _load(node: Daemon, data: Path) -> None:
    def upload(path: Path, reached: Callable[[int], None]) -> None:
        with path.open("rb") as file:
            node.client.send_file("PUT", path_of(BUCKET, path.name), file)

    node.client.call("PUT", f"/v1/buckets/{BUCKET}")
    in_parallel(sorted((data / "files").iterdir()), upload, "uploaded", lambda _: None)
    with connect(node) as connection:
        for table, (_, options) in TABLES.items():
            connection.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, body text){options}".encode())
            for rows in _batches(data / table):
                with connection.cursor().copy(f"COPY {table} FROM STDIN".encode()) as copy:
                    copy.write(rows)


def _batches(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        for lines in iter(partial(file.readlines, ROWS_AT_ONCE * ROW_BYTES), []):
            yield b"".join(lines)


def _totals(ours: Cluster) -> list[object]:
    node = ours.nodes[-1]
    (bucket,) = node.client.get("/v1/buckets")["buckets"]
    with connect(node) as connection:
        rows = [connection.execute(f"SELECT count(*) FROM {table}".encode()).fetchone() for table in TABLES]
    return [bucket["objects"], bucket["size_bytes"], *rows]


def _restic(folder: Path) -> dict[str, Cost] | None:
    program = str(RESTIC) if RESTIC.exists() else shutil.which("restic")
    if program is None:
        return None
    work = folder / "restic"

    def restic(*words: str) -> Cost:
        variables = {"RESTIC_REPOSITORY": str(work / "repository"), "RESTIC_PASSWORD": PASSPHRASE}
        return _cost([program, "--quiet", "--no-cache", *words], variables, ())

    restic("init")
    costs = {
        "create": restic("backup", str(folder / "data")),
        "verify": restic("check", "--read-data"),
        "restore": restic("restore", "latest", "--target", str(work / "restored")),
    }
    shutil.rmtree(work)
    return costs


def _cost(command: Sequence[str], variables: dict[str, str], nodes: Sequence[Daemon]) -> Cost:
    """Run a command, and sample its memory and the nodes' meanwhile.

    The command's figure is the kernel's high-water mark at the last sample. `getrusage` would include this process's
    memory at the fork.
    """
    os.sync()
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("FREECLOUD_", "RESTIC_"))}
    daemons, ended = [pid_of(node) for node in nodes], threading.Event()
    command_mb = node_mb = 0.0

    def sample() -> None:
        nonlocal command_mb, node_mb
        families: list[list[int]] = []
        for turn in count():
            with suppress(OSError, IndexError):  # a process has just ended
                command_mb = max(command_mb, peak_mib(process.pid) * MIB / MB)
                if daemons and turn % 20 == 0:
                    everything = processes()
                    families = [
                        list(tree(everything, pid, node.home)) for pid, node in zip(daemons, nodes, strict=True)
                    ]
                node_mb = max([node_mb, *(sum(map(resident_mb, family)) for family in families)])
            if ended.wait(SAMPLE_S):
                return

    began = time.perf_counter()
    with subprocess.Popen(command, cwd=ROOT, env=inherited | variables, stdout=DEVNULL, stderr=PIPE) as process:
        sampler = threading.Thread(target=sample)
        sampler.start()
        try:
            _, errors = process.communicate()
            seconds = time.perf_counter() - began
        finally:
            ended.set()
            sampler.join()
    if process.returncode:
        raise NotMeasuredError(f"{' '.join(command)} failed: {errors.decode(errors='replace').strip()[-600:]}")
    return Cost(seconds, command_mb, node_mb)


CLAIM = Claim("backup", __doc__ or "", measure, smoke=20, full=2000)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
