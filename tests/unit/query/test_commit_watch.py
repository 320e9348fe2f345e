"""The watch holds a database's answers after PostgreSQL's warning, and all answers when it cannot be sure."""

import mmap
import os
import subprocess

import pytest

from mesh.loop.linux_calls import memory_file, process_descriptor
from query.attached.commit_watch import READ_BYTES, CommitWatch
from query.errors import SqlError


def warning(database):
    text = "canceling wait for synchronous replication due to user request"
    return f"2027-01-01 10:00:00.000 UTC [7] {database} WARNING:  {text}\n".encode()


@pytest.fixture
def postmaster():
    """A double: any process has a pidfd."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        yield process


@pytest.fixture
def watch(postmaster):
    made = CommitWatch(memory_file("log"), process_descriptor(postmaster.pid))
    yield made
    made.close()


async def passed():
    """A barrier that the standby has passed."""


async def test_a_warning_holds_its_database_until_a_barrier(watch):
    os.write(watch.log, b"2027-01-01 10:00:00.000 UTC [7] shop ERROR:  division by zero\n")
    assert watch.is_clear("shop")
    os.write(watch.log, warning("shop"))
    assert (watch.is_clear("shop"), watch.is_clear("blog"), watch.is_clear("shop")) == (False, True, False)
    await watch.catch_up(passed)
    assert watch.is_clear("shop")
    os.write(watch.log, b"more\n")
    assert watch.is_clear("shop"), "the overlap finds the old warning again"


async def test_a_warning_during_a_barrier_needs_another(watch):
    async def barrier():
        os.write(watch.log, warning("shop"))
        watch.scan()

    os.write(watch.log, warning("shop") + warning("blog"))
    watch.scan()
    await watch.catch_up(barrier)
    assert (watch.is_clear("shop"), watch.is_clear("blog")) == (False, True)


@pytest.mark.parametrize("name", ["shop", "n" * 63])
async def test_a_warning_is_found_wherever_a_read_ends(watch, name):
    line = warning(name)
    for cut in range(len(line)):
        os.write(watch.log, line[:cut])
        watch.scan()
        os.write(watch.log, line[cut:])
        assert (watch.is_clear(name), watch.is_clear("blog")) == (False, True), cut
        await watch.catch_up(passed)


def test_a_warning_is_found_across_the_reads_of_one_scan(watch):
    line = warning("shop")
    os.write(watch.log, b"\n" * READ_BYTES)
    os.write(watch.log, line)
    for cut in range(len(line)):
        watch.offset, watch.held = 256 + cut, {}
        assert (watch.is_clear("shop"), watch.is_clear("blog")) == (False, True), cut


async def test_freed_pages_hold_every_database(watch):
    os.write(watch.log, warning("shop") + b"\n" * 3 * READ_BYTES)
    with mmap.mmap(watch.log, mmap.PAGESIZE) as pages:
        pages.madvise(mmap.MADV_REMOVE)
    assert (watch.is_clear("shop"), watch.is_clear("blog")) == (False, False)
    await watch.catch_up(passed)
    assert watch.is_clear("shop")


def test_a_forged_name_only_holds_more(watch):
    """A client controls the text of its errors, and can leave a line unfinished in front of the real warning."""
    os.write(watch.log, b"2027-01-01 10:00:00.000 UTC [8] shop ERROR:  " + warning("blog")[:-1] + warning("shop"))
    assert [watch.is_clear(name) for name in ("shop", "blog", "wiki")] == [False, False, True]
    os.write(watch.log, warning("Not/a-name"))
    assert not watch.is_clear("wiki")


def test_forged_names_take_bounded_memory(watch):
    os.write(watch.log, b"".join(warning(f"d{number}") for number in range(1000)))
    assert not watch.is_clear("d999")
    assert len(watch.held) <= 257


async def test_nothing_passes_after_the_postmaster_has_died(watch, postmaster):
    async def barrier():
        postmaster.kill()
        postmaster.wait()

    assert watch.is_clear("shop")
    with pytest.raises(SqlError, match="has stopped"):
        await watch.catch_up(barrier)
    assert not watch.is_clear("shop")
    with pytest.raises(SqlError, match="has stopped"):
        await watch.catch_up(passed)


def test_nothing_is_clear_once_the_sessions_can_notice_the_postmasters_death():
    for _ in range(50):  # the pidfd alone is late in some of these
        with subprocess.Popen(["sleep", "60"], stdout=subprocess.PIPE) as process:
            watch = CommitWatch(memory_file("log"), process_descriptor(process.pid))
            process.kill()
            process.stdout.read()  # PostgreSQL's sessions also wait for the end of a pipe
            assert not watch.is_clear("shop")
            watch.close()
