"""Claim: the TypeScript SDK moves a 1 GB file and a million rows in under 100 MB of memory.

The package is installed from its tarball and talks to one of three nodes over TLS. Each figure is the peak resident
memory of a new Node.js process. `--count` is the size in percent of the full one.
"""

from __future__ import annotations

import filecmp
import os
import sys

from bench.harness import Claim, Figure, Run, main
from bench.meshes import scratch, unmeasured
from bench.samples import NotMeasuredError
from tests.e2e import isolation, typescript_sdk
from tests.e2e.cluster import cluster

MB = 1_000_000
MEMORY_MB = 100.0
INSTALLED_MB = 5.0
LIMIT_S = 3600.0

# The kernel's maxrss would include the parent's memory at the fork.
PEAK = r'console.log(/VmHWM:\s*(\d+)/.exec(fs.readFileSync("/proc/self/status", "utf8"))[1] * 1024)'
PROGRAMS = {
    "one request": "await cloud.status();",
    "upload": 'await cloud.storage.upload("sent");',
    "download": 'await cloud.storage.download("sent", "received");',
    "streamed rows": """
        const rows = Number(process.env.ROWS), sql = "SELECT n::int8, md5(n::text) FROM generate_series(1, $1::int) n";
        let sum = 0n;
        for await (const row of await cloud.db.stream(sql, rows)) sum += row.n;
        assert.equal(sum, BigInt((rows * (rows + 1)) / 2));
    """,
}


def measure(run: Run) -> None:
    if why := typescript_sdk.missing() or (None if isolation.can_be_apart() else "needs a network namespace"):
        raise NotMeasuredError(why)
    isolation.move_apart()
    size_mb, rows = run.count * 10 * ("file" in run.parts), run.count * 10_000 * ("rows" in run.parts)
    basis = f"{size_mb} MB, {rows:,} rows"
    with scratch() as folder, unmeasured(), cluster(folder / "mesh") as mesh:
        project = typescript_sdk.install(folder)
        installed = sum(path.stat().st_size for path in (project / "node_modules").rglob("*") if path.is_file())
        run.figure(Figure("installed size", installed / MB, "MB", "with dependencies", INSTALLED_MB))
        with (project / "sent").open("wb") as file:
            file.writelines(os.urandom(MB) for _ in range(size_mb))
        mesh.start(3, *typescript_sdk.TLS)
        variables = typescript_sdk.variables_of(mesh) | {"ROWS": str(rows)}
        for name, program in PROGRAMS.items():
            peak = typescript_sdk.run(project, f"const cloud = sdk.connect(); {program} {PEAK}", variables, LIMIT_S)
            run.figure(Figure(f"peak memory: {name}", int(peak) / MB, "MB", basis, MEMORY_MB))
        differs = not filecmp.cmp(project / "sent", project / "received", shallow=False)
        run.figure(Figure("files that came back changed", int(differs), "", basis, 1, counted=True))


CLAIM = Claim("typescript_sdk", __doc__ or "", measure, smoke=5, full=100, realtime=False, parts=("file", "rows"))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
