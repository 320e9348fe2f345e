"""Claim: the Python SDK moves a 1 GB file and a million rows in under 100 MB of memory, and installs in 5 MB.

The built wheel is installed into an empty environment and connects to one node over TLS. Each figure is the peak
resident memory of a new process, with the synchronous and with the asynchronous client. `--count` is the file's size in
MB, and the thousands of rows. No other system is compared.
"""

from __future__ import annotations

import filecmp
import os
import subprocess
import sys
from pathlib import Path

from bench.harness import Claim, Figure, Run, main
from bench.meshes import scratch, unmeasured
from bench.samples import NotMeasuredError
from tests.e2e import isolation
from tests.e2e.cluster import cluster, command_environment
from tests.e2e.python_sdk import WITH_TLS, install_sdk, new_token, packages_of, url_of

MB = 1_000_000
PROGRAM = """
import asyncio, re, sys, freecloud
COUNT = int(sys.argv[1]) * 1000
SQL = "SELECT n, repeat('x', 100), now(), n::numeric / 4 FROM generate_series(1, $1::int) n"
async def main():
    async with freecloud.connect_async() as cloud:
        {work}
{start}
print(re.search(r"VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1])
"""
WORK = {
    "upload": "await cloud.storage.upload('large')",
    "download": "await cloud.storage.download('large', 'copy')",
    "streamed rows": "count = 0\n        async for _ in await cloud.db.stream(SQL, COUNT): count += 1\n"
    "        assert count == COUNT",
}


def program(work: str, *, is_async: bool) -> str:
    text = PROGRAM.format(work=work, start="asyncio.run(main())" if is_async else "main()")
    return text if is_async else text.replace("async ", "").replace("await ", "").replace("_async", "")


def size_mb(folder: Path) -> float:
    """Add up the files that the wheels contain, without the byte code that pip compiles."""
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file() and path.suffix != ".pyc") / MB


def measure(run: Run) -> None:
    if not isolation.can_be_apart():
        raise NotMeasuredError("a node with TLS listens beyond loopback, which needs a network namespace and so root")
    isolation.move_apart()
    with scratch() as folder, unmeasured(), cluster(folder / "mesh") as mesh:
        python = install_sdk(folder)
        packages = packages_of(python)
        compiled = sum(path.stat().st_size for path in packages.rglob("*.pyc")) / MB
        basis = f"with dependencies, without {compiled:.1f} MB of byte code"
        run.figure(Figure("installed size", size_mb(packages), "MB", basis, target=5))
        (node,) = mesh.start(1, *WITH_TLS)
        environment = command_environment(None, {"FREECLOUD_NODE": url_of(node), "FREECLOUD_TOKEN": new_token(node)})
        with (folder / "large").open("wb") as file:
            file.writelines(os.urandom(MB) for _ in range(run.count))
        for is_async in (False, True):
            for name, work in WORK.items():
                command = [python, "-I", "-c", program(work, is_async=is_async), str(run.count)]
                peak_kib = int(subprocess.check_output(command, cwd=folder, env=environment))
                basis = f"{run.count * 1000} rows" if "rows" in name else f"{run.count} MB"
                what = f"peak memory, {name}, {'asyncio' if is_async else 'synchronous'}"
                run.figure(Figure(what, peak_kib * 1024 / MB, "MB", basis, target=100))
            assert filecmp.cmp(folder / "large", folder / "copy", shallow=False)
            (folder / "copy").unlink()


CLAIM = Claim("sdk", __doc__ or "", measure, smoke=20, full=1000, realtime=False)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
