"""Data channels between two real child processes, in a network namespace that has no way out."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from mesh.errors import ExhaustedError, UnreachableError
from mesh.loop.linux_calls import process_descriptor
from mesh.webrtc import process
from mesh.webrtc.flow import WINDOW_BYTES_MAX
from mesh.webrtc.process import Channel, ChildProcess
from mesh.webrtc.sdp import sanitize
from tests.e2e.isolation import is_apart
from tests.unit.mesh.stream_suite import check_stream

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _isolated() -> None:
    if not is_apart():
        pytest.skip("aiortc needs a network namespace of its own: run as root with -n")


@asynccontextmanager
async def children() -> AsyncIterator[tuple[ChildProcess, ChildProcess]]:
    async with trio.open_nursery() as nursery:
        yield ChildProcess(nursery, {}, lambda: "one"), ChildProcess(nursery, {}, lambda: "other")
        nursery.cancel_scope.cancel()


async def connect(one: ChildProcess, other: ChildProcess) -> tuple[Channel, Channel]:
    offering, answering = await one.new_channel(), await other.new_channel()
    offer = sanitize(await offering.describe(""))
    await offering.set_answer(sanitize(await answering.describe("", offer)))
    assert await offering.wait_open()
    assert await answering.wait_open()
    return offering, answering


async def wait_for_exit(pid: int) -> None:
    try:
        descriptor = process_descriptor(pid)
    except ProcessLookupError:
        return
    await trio.lowlevel.wait_readable(descriptor)
    os.close(descriptor)


async def test_a_channel_is_a_stream(capfd: pytest.CaptureFixture[str]) -> None:
    async with children() as (one, other):
        await check_stream(lambda: connect(one, other))
    assert capfd.readouterr().err == ""


@pytest.mark.nightly
async def test_a_reader_that_does_not_read_stops_the_sender_after_one_window() -> None:
    async with children() as (one, other):
        sender, receiver = await connect(one, other)
        sent = 0
        while sent < 10 * WINDOW_BYTES_MAX:
            with trio.move_on_after(0.3) as blocked:
                await sender.send_all(bytes(4096))
                sent += 4096
            if blocked.cancelled_caught:
                break
        kernel_buffer = int(Path("/proc/sys/net/core/wmem_default").read_text())
        assert 0 < sent < 2 * WINDOW_BYTES_MAX + kernel_buffer
        await sender.aclose()
        await receiver.aclose()


@pytest.mark.nightly
async def test_a_killed_child_ends_its_channels_and_is_replaced() -> None:
    async with children() as (one, other):
        ours, theirs = await connect(one, other)
        negotiating = await one.new_channel()
        await negotiating.describe("")
        killed = one.pid
        assert killed is not None
        os.kill(killed, signal.SIGKILL)
        assert await ours.receive_some(1) == b""
        with pytest.raises(UnreachableError, match="the WebRTC process on one exited unexpectedly"):
            await negotiating.wait_open()
        await wait_for_exit(killed)
        again, peer = await connect(one, other)
        await again.send_all(b"x")
        assert await peer.receive_some(1) == b"x"
        for channel in (ours, theirs, negotiating, again, peer):
            await channel.aclose()


async def test_an_invalid_offer_gets_an_error_and_the_child_ends_when_idle(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "CHANNELS_MAX", 1)
    async with children() as (one, _):
        channel = await one.new_channel()
        one._idle_s = 0.1  # not sooner: the child is also idle between its start and its first channel
        pid = one.pid
        assert pid is not None
        with pytest.raises(ExhaustedError, match="limit of 1 WebRTC channels"):
            await one.new_channel()
        with pytest.raises(UnreachableError, match="WebRTC negotiation failed on one: aiortc reported"):
            await channel.describe("", sanitize("v=0\r\nm=application nonsense\r\n"))
        assert one.pid == pid
        await channel.aclose()
        await wait_for_exit(pid)


PARENT = """
import trio
from mesh.webrtc.process import ChildProcess

async def main():
    async with trio.open_nursery() as nursery:
        child = ChildProcess(nursery, {}, str)
        channel = await child.new_channel()
        await channel.describe("")
        print(child.pid, flush=True)

trio.run(main)
"""


async def test_the_child_ends_when_its_parent_is_killed() -> None:
    with subprocess.Popen([sys.executable, "-c", PARENT], stdout=subprocess.PIPE) as parent:
        assert parent.stdout is not None
        pid = int(parent.stdout.readline())
        parent.kill()
    await wait_for_exit(pid)
