"""A container's start time, requests per second and memory beside `podman run`, and the cost of spreading an image.

The image holds this machine's nginx with one worker. Both sides have it unpacked already and run as root, in a network
namespace of their own. A start lasts from `apps start`, or `podman run`, until the first response. wrk sends requests
on 64 connections, through the node's ingress or podman's published port. podman runs with its bridge, which is root's
default, and with slirp4netns, which is that of other users. Memory is the PSS of all processes that exist for the
replica, including nginx. `--count` is the number of samples.
"""

from __future__ import annotations

import http.client
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench import containers_spread
from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.http_load import load, nginx_archive
from bench.meshes import app, mesh, moment, scratch
from bench.processes import processes, pss_mib
from bench.samples import NotMeasuredError, is_scattered, median
from tests.e2e import images, isolation
from tests.e2e.cluster import Daemon
from tests.e2e.containers import SETTINGS, own_limits

APP = "web"
PODMAN_PORT = 18080
NETWORKS = ("bridge", "slirp4netns")

NGINX = f"""daemon off; user app app; pid /tmp/nginx.pid; error_log stderr; events {{}}
http {{ access_log off; keepalive_requests 1000000; server {{ listen {images.PORT}; return 200 "hello\\n"; }} }}
"""


class Sample(NamedTuple):
    start_s: float
    rate: float
    memory_mib: float


def measure(run: Run) -> None:
    absent = [tool for tool in ("podman", "nginx", "wrk") if shutil.which(tool) is None]
    if why := images.missing() or (absent and f"not installed: {', '.join(absent)}"):
        raise NotMeasuredError(why)
    isolation.move_apart()
    if "replica" in run.parts:
        _measure_replica(run)
    if "spread" in run.parts:
        containers_spread.measure(run)


def _measure_replica(run: Run) -> None:
    with scratch() as folder, mesh(folder, 1) as ours:
        node, archive = ours.nodes[0], nginx_archive(folder, NGINX)
        done = node.run("deploy", "--image-archive", str(archive), "--name", APP)
        assert done.status == 0, done.err
        _stop(node)
        podman = partial(_podman, folder)
        podman("load", "--input", str(archive))
        sides = [partial(_ours, node), *(partial(_theirs, podman, network) for network in NETWORKS)]
        own, *others = alternate(run.count, sides)
    figures = (("start", "s", False), ("requests", "requests/s", True), ("memory of a replica", "MiB", False))
    for place, (name, unit, at_least) in enumerate(figures):
        values = [sample[place] for sample in own]
        for network, samples in zip(NETWORKS, others, strict=True):
            theirs = median([sample[place] for sample in samples])
            peer, basis = Peer(f"podman with {network}", theirs), f"median of {len(values)}"
            run.figure(Figure(name, median(values), unit, basis, theirs, peer, is_scattered(values), at_least=at_least))


def _ours(node: Daemon) -> Sample:
    port = int(node.addresses["ingress"].rpartition(":")[2])
    try:
        return _sample(port, lambda: list(node.client.lines("POST", f"/v1/apps/{APP}/start")))
    finally:
        _stop(node)


def _stop(node: Daemon) -> None:
    assert node.run("apps", "stop", APP).status == 0
    moment("the replica to end", lambda: not app(node, APP)["placed"] and not list(node.home.glob(f"apps/{APP}-*")))


def _theirs(podman: Callable[..., None], network: str) -> Sample:
    options = ("--network", network, "--publish", f"127.0.0.1:{PODMAN_PORT}:{images.PORT}", *own_limits())
    try:
        return _sample(PODMAN_PORT, lambda: podman("run", "--detach", "--pull=never", "--name", APP, *options, APP))
    finally:
        podman("rm", "--force", "--ignore", APP)


def _podman(folder: Path, *words: str) -> None:
    (folder / "containers.conf").write_text(SETTINGS)
    places = (f"--{name}={folder / name}" for name in ("root", "runroot", "tmpdir", "network-config-dir"))
    command = ["podman", *places, "--cgroup-manager=cgroupfs", "--events-backend=none", "--runtime=runc", *words]
    environment = {**os.environ, "CONTAINERS_CONF": str(folder / "containers.conf")}
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, env=environment)
    assert done.returncode == 0, done.stderr


def _sample(port: int, start: Callable[[], object]) -> Sample:
    before, began = processes().keys(), time.monotonic()
    start()
    moment("the first response", partial(_answers, port))
    start_s = time.monotonic() - began
    rate = load(port, fields=(f"Host: {APP}.localhost",))
    return Sample(start_s, rate, sum(map(pss_mib, _started_since(before))))


def _started_since(before: Collection[int]) -> set[int]:
    """Return the new processes in this network namespace, and their descendants in others."""
    new = [each for each in processes().values() if each.pid not in before and each.words]
    found: set[int] = set()
    for each in new:
        with suppress(OSError):  # it has ended
            found |= {each.pid} if Path(f"/proc/{each.pid}/ns/net").samefile("/proc/self/ns/net") else set()
    while children := {each.pid for each in new if each.parent in found} - found:
        found |= children
    return found


def _answers(port: int) -> bool:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
    try:
        connection.request("GET", "/", headers={"Host": f"{APP}.localhost"})
        return connection.getresponse().status == 200
    finally:
        connection.close()


CLAIM = Claim("containers", __doc__, measure, smoke=3, full=7, realtime=False, parts=("replica", "spread"))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
