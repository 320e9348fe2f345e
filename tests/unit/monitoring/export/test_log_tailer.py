"""The tailer of app logs, on files that the shim's own writer fills and rotates."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from daemon.monitoring.export.items import LogLine
from daemon.monitoring.export.logs import READ_BYTES_MAX, LogTailer
from scheduler.runtimes.logs import LOG_FILES, LOG_LINE_BYTES_MAX, log_path, prune_logs
from scheduler.runtimes.shim_log import RotatedLog
from tests.tiers import sized

AT_MS = 1_700_000_000_000


class Node:
    """A folder of logs and the position of one destination."""

    def __init__(self, home: Path) -> None:
        self.logs, self.state = home / "logs", home / "export" / "position.json"
        self._numbers = count()

    def tailer(self, since_ms: int = 0) -> LogTailer:
        return LogTailer(self.logs, self.state, since_ms * 1_000_000, "n1")

    def path(self, replica: str = "web-1") -> Path:
        path = log_path(self.logs, replica.partition("-")[0], replica)
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def append(self, raw: bytes, replica: str = "web-1") -> None:
        with self.path(replica).open("ab") as file:
            file.write(raw)

    def output(self, chunks: list[bytes], replica: str = "web-1", file_bytes: int = 1 << 30) -> None:
        path = str(self.path(replica))
        log = RotatedLog(path, file_bytes_max=file_bytes, files=LOG_FILES, line_bytes_max=LOG_LINE_BYTES_MAX)
        for chunk in chunks:
            log.feed("o", chunk)
        os.close(log._fd)

    def write(self, lines: int, replica: str = "web-1") -> list[str]:
        """Write numbered lines, ten to a file."""
        texts = [f"{next(self._numbers):08}" for _ in range(lines)]
        self.output([f"{text}\n".encode() for text in texts], replica, file_bytes=250)
        return texts


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(tmp_path)


def drain(tailer: LogTailer) -> Iterator[LogLine]:
    while lines := tailer.read(7):
        yield from lines
        tailer.commit()


def texts(tailer: LogTailer) -> list[str]:
    return [line.text for line in drain(tailer)]


def test_a_line_names_its_app_replica_and_stream(node: Node) -> None:
    node.append(b"%d e oops\n%d e oops\n" % (AT_MS, AT_MS))
    first, second = node.tailer().read(10)
    assert dict(first.labels) == {"app": "web", "node": "n1", "replica": "web-1", "source": "app", "stream": "stderr"}
    assert (first.text, first.time_ns, second.time_ns) == ("oops", AT_MS * 10**6, AT_MS * 10**6 + 1)
    assert first.line_id != second.line_id


@pytest.mark.parametrize("old_lines", [0, 3, 40_000])
def test_a_new_destination_starts_when_it_was_added(node: Node, old_lines: int) -> None:
    node.append(b"%d o old\n" % (AT_MS - 1) * old_lines + b"%d o new\n" % AT_MS)
    node.append(b"%d o old\n" % (AT_MS - 1), "job-1")
    tailer = node.tailer(since_ms=AT_MS)
    assert texts(tailer) == ["new"]
    node.append(b"%d o after the clock was set back\n" % (AT_MS - 9), "web-2")
    assert (texts(tailer), tailer.take_lost()) == (["after the clock was set back"], 0)


def test_a_restart_repeats_only_uncommitted_lines_with_the_same_ids(node: Node) -> None:
    written, tailer = node.write(15), node.tailer()
    tailer.read(4)
    tailer.commit()
    unsent = tailer.read(20)
    assert tailer.take_lost() == 0
    written += node.write(10)
    again = list(drain(node.tailer()))
    assert again[:11] == unsent
    assert [line.text for line in again] == written[4:]
    assert texts(node.tailer()) == []


def test_lines_rotated_away_during_an_outage_are_counted_exactly(node: Node) -> None:
    tailer, written, lost = node.tailer(), [], 0
    for _ in range(10):
        written += node.write(10)
        lost += tailer.take_lost()
    assert (lost, texts(tailer)) == (70, written[70:])


def test_a_gap_of_unknown_size_is_not_silent(node: Node) -> None:
    node.write(5)
    assert len(texts(node.tailer())) == 5
    written, tailer = node.write(95), node.tailer()
    assert (texts(tailer), tailer.take_lost()) == (written[-30:], 1)


def test_the_unread_lines_of_a_removed_log_are_counted_after_a_restart(node: Node) -> None:
    node.write(25)
    tailer = node.tailer()
    tailer.read(5)
    tailer.commit()
    assert prune_logs(node.logs, frozenset(), now_s=1e12) == 1
    restarted = node.tailer()
    assert (restarted.take_lost(), restarted.take_lost(), texts(restarted)) == (20, 0, [])
    restarted.commit()
    assert "web-1" not in node.state.read_text()


def test_a_busy_app_does_not_delay_another(node: Node) -> None:
    node.write(30, "busy-1")
    [quiet] = node.write(1, "quiet-1")
    tailer = node.tailer()
    assert quiet in [line.text for line in tailer.read(5) + tailer.read(5)]


def test_long_and_invalid_lines_arrive_in_bounded_reads(node: Node) -> None:
    node.output([b"x" * (2 * READ_BYTES_MAX + 1) + b"\n", b"caf\xe9 \x00\x1b[0m\n\n"])
    tailer = node.tailer()
    first = tailer.read(1000)
    assert sum(len(line.text) for line in first) == READ_BYTES_MAX
    *pieces, last, invalid, empty = [*first, *drain(tailer)]
    assert "".join(line.text for line in [*pieces, last]) == "x" * (2 * READ_BYTES_MAX + 1)
    assert all(("partial", "true") in line.labels for line in pieces)
    assert "partial" not in dict(last.labels)
    assert (invalid.text, empty.text) == ("caf\ufffd \x00\x1b[0m", "")


def test_damaged_lines_are_counted_and_an_unfinished_line_waits(node: Node) -> None:
    node.append(b"%d o a\n" % AT_MS + b"\0" * 200_000 + b"\n1700%d o torn\n%d o b" % (AT_MS, AT_MS))
    tailer = node.tailer()
    assert (texts(tailer), tailer.take_lost()) == (["a"], 2)
    node.append(b"c\n")
    assert texts(tailer) == ["bc"]


def test_a_damaged_position_or_a_shortened_file_repeats_lines_with_their_ids(node: Node) -> None:
    node.write(5)
    lines = list(drain(node.tailer()))
    node.state.write_text('{"logs": {"web/web-1": 3')
    assert list(drain(node.tailer())) == lines
    os.truncate(node.path(), 50)
    [new] = node.write(1)
    *kept, last = drain(node.tailer())
    assert (kept, last.text) == (lines[:2], new)
    assert last.line_id != lines[2].line_id


def test_a_failing_log_or_position_file_is_reported_and_stops_nothing(node: Node) -> None:
    node.path("bad-1").mkdir()
    written, tailer = node.write(3), node.tailer()
    assert (texts(tailer), tailer.error) == (written, "cannot open the log of bad/bad-1: Is a directory")
    node.path("bad-1").rmdir()
    shutil.rmtree(node.state.parent)
    node.state.parent.touch()
    written = node.write(3)
    assert texts(tailer) == written
    assert tailer.error.startswith("cannot save the position")
    node.state.parent.unlink()
    tailer.commit()
    assert (tailer.error, texts(node.tailer())) == ("", [])


@settings(max_examples=sized(20, full=500), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(st.tuples(st.sampled_from(["web-1", "web-2", "read", "restart"]), st.integers(1, 19)), max_size=25))
def test_every_line_is_delivered_once_or_counted(steps: list[tuple[str, int]]) -> None:
    with tempfile.TemporaryDirectory() as home:
        node = Node(Path(home))
        tailer, written, delivered, lost = node.tailer(), [], [], 0
        for action, number in steps:
            if action == "read":
                delivered += [line.text for line in tailer.read(number)]
            elif action == "restart":
                tailer.commit()
                tailer.read(number)
                tailer = node.tailer()
            else:
                written += node.write(number, action)
            lost += tailer.take_lost()
        delivered += texts(tailer)
        assert len(set(delivered)) == len(delivered) == len(written) - lost
