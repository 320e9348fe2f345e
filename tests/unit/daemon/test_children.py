"""The messages between the daemon and a real child process."""

import sys

import pytest
import trio

from daemon.base.children import LINE_BYTES_MAX, spawn
from mesh.errors import FailedError, UsageError

pytestmark = pytest.mark.real_time

START = """
import os, threading
from daemon.base.child_job import exit_with_error, messages, run_job, send, send_bytes
from mesh.errors import UsageError
def work(job):
"""


def child_that(*lines):
    script = START + "".join(f"    {line}\n" for line in lines) + "run_job(work, 'the test process')"
    return spawn((sys.executable, "-P", "-c", script), "the test process")


async def test_messages_and_bytes_arrive_whole_and_in_order_also_after_a_cancellation():
    content = b"\n\0" * LINE_BYTES_MAX
    async with child_that(
        "os.write(1, b'{\"half\": ')",
        "count = next(messages())",
        "os.write(1, b'true}\\n')",
        "send_bytes(b'\\n\\0' * count)",
        "send_bytes(b'')",
        "return {'result': job}",
    ) as child:
        await child.send({"name": "job"})
        await trio.lowlevel.wait_readable(child.process.stdout.fileno())
        with trio.move_on_after(0.05) as waited:
            await child.receive()
        assert waited.cancelled_caught
        await child.send(LINE_BYTES_MAX)
        assert await child.receive() == {"half": True}
        for expected in (content, b""):
            assert await child.receive_bytes((await child.receive())["bytes"]) == expected
        assert await child.receive() == {"result": {"name": "job"}}


@pytest.mark.parametrize(
    ("line", "error", "text"),
    [
        ("raise UsageError('invalid job', why='it is empty')", UsageError, "invalid job: it is empty"),
        ("raise KeyError('a token')", FailedError, "the test process failed: KeyError in <string>, line 6"),
        ("threading.Thread(target=exit_with_error, args=(UsageError('no'), '')).start(); input()", UsageError, "no"),
        ("os._exit(3)", FailedError, "it exited with status 3"),
        ("os.write(1, b'[]\\n')", FailedError, "its output is not valid"),
        (f"send(text='x' * {2 * LINE_BYTES_MAX})", FailedError, "its output is too long"),
    ],
    ids=["error", "bug", "thread", "exit", "invalid", "long"],
)
async def test_a_failure_of_the_child_is_raised_with_its_cause(line, error, text):
    async with child_that(line) as child:
        await child.send({})
        with pytest.raises(error, match=text) as caught:
            await child.receive()
    assert "token" not in str(caught.value)
