"""Debian's Varnish on loopback, with the example's VCL."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.e2e.cluster import wait_until

VARNISHD = shutil.which("varnishd", path=os.pathsep.join((os.environ.get("PATH", ""), "/usr/sbin")))
EXAMPLE = Path(__file__).parents[2] / "examples" / "varnish" / "freecloud.vcl"


@contextmanager
def varnish(origin: str) -> Iterator[str]:
    """Run Varnish in front of the S3 port at this HOST:PORT, and yield its URL."""
    assert VARNISHD is not None, "install the package varnish"
    with tempfile.TemporaryDirectory(prefix="fc-varnish-") as name:
        folder = Path(name)
        vcl, log = folder / "freecloud.vcl", folder / "log"
        vcl.write_text(EXAMPLE.read_text().replace('"6790"', f'"{origin.rpartition(":")[2]}"'))
        command = [VARNISHD, "-F", "-j", "none", "-n", str(folder / "work"), "-f", str(vcl), "-s", "malloc,16m"]
        command += ["-l", "2m", "-p", "thread_pools=1", "-p", "thread_pool_min=10", "-T", "none"]
        port = _free_port()
        with log.open("w") as out:
            process = subprocess.Popen(
                [*command, "-a", f"127.0.0.1:{port}"],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                start_new_session=True,
            )

        def listens() -> bool:
            assert process.poll() is None, log.read_text()
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        try:
            wait_until("Varnish listens", listens)
            yield f"http://127.0.0.1:{port}"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def _free_port() -> int:
    """Find a port below the ephemeral range, where no outgoing connection can take it before Varnish does."""
    for port in range(16081, 16181):
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise AssertionError("no free port for Varnish")
