"""A mesh finds a leader and keeps its files after each of many power cuts of all nodes. `-rP` shows the times."""

import io
import os
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import count
from threading import Event

import pytest

from bench.meshes import scratch
from daemon.files.object_paths import path_of
from mesh.errors import FreecloudError
from tests.e2e import mounts
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.partitions import disagreements

CUTS = 100

pytestmark = [pytest.mark.soak, pytest.mark.root, pytest.mark.default_timing, pytest.mark.deadline(2 * 3600)]


def write(node, prefix, stored, stop) -> None:
    for number in count():
        if stop.is_set():
            return
        with suppress(FreecloudError):  # the cut has come
            key = f"{prefix}/{number}"
            node.client.send_file("PUT", path_of("files", key), io.BytesIO(key.encode() * 10_000))
            stored.append(key)


def cut_while_writing(nodes, disks, prefix) -> list[str]:
    """Cut the power of all nodes while each stores files. Return the acknowledged keys."""
    stored, stop, wanted = [], Event(), random.randint(1, 12)
    with ThreadPoolExecutor(len(nodes)) as pool:
        writers = [pool.submit(write, node, f"{prefix}-{node.name}", stored, stop) for node in nodes]
        try:
            wait_until("files are stored", lambda: len(stored) >= wanted or any(each.done() for each in writers))
            pids = [node.pid for node in nodes]
            for disk in disks:
                disk.cut()
            for pid in pids:
                with suppress(ProcessLookupError):  # its disk failed, and it ended by itself
                    os.kill(pid, signal.SIGKILL)
        finally:
            stop.set()
    for each in writers:
        each.result()
    for disk in disks:
        disk.restore()
    return stored


def all_agree(nodes) -> bool:
    found = disagreements({node.name: node.status() for node in nodes})
    assert not found, found
    return True


def test_the_nodes_agree_again_after_every_power_cut() -> None:
    if not mounts.PowerDisk.works():
        pytest.skip("needs root, loop devices and mkfs.ext4")
    with ExitStack() as stack:
        folder = stack.enter_context(scratch())
        disks = [mounts.PowerDisk(folder / f"n{number}") for number in (1, 2, 3)]
        for disk in disks:
            stack.callback(disk.remove)
            disk.make(1 << 30)
        mesh = stack.enter_context(cluster(folder))
        nodes, pool = mesh.start(3), stack.enter_context(ThreadPoolExecutor(3))
        nodes[0].client.call("PUT", "/v1/buckets/files")
        for number in range(CUTS):
            stored = cut_while_writing(nodes, disks, number)
            began = time.monotonic()
            for done in pool.map(lambda node: node.up(), random.sample(nodes, 3)):
                assert done.status == 0, done.err
            started = time.monotonic() - began
            mesh.leader()
            led = time.monotonic() - began
            wait_until("all agree", lambda: all_agree(nodes))
            print(f"cut {number}: started {started:.1f} s, leader {led:.1f} s, agreed {time.monotonic() - began:.1f} s")
            for key in stored:
                assert (
                    b"".join(random.choice(nodes).client.content("GET", path_of("files", key))) == key.encode() * 10_000
                )
