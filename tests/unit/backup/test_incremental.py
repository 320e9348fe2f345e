"""The parts of incremental backups that need no restic: the format, leases, retention and the time to verify."""

from __future__ import annotations

import io
import json
import random
import sys
import threading
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from types import SimpleNamespace

import pytest

from daemon.backup.archiving import catalog, leases, marked
from daemon.backup.archiving.archive import IteratorReader, Reader, Writer
from daemon.backup.archiving.leases import Lease
from daemon.backup.archiving.locations import Folder
from daemon.backup.archiving.marked import MARK, MarkedSource
from daemon.backup.archiving.restic import DESTINATION_FULL, Restic
from daemon.backup.schedule import child, problems, timing, trial
from daemon.backup.schedule.child import scheduled_name
from daemon.backup.schedule.records import Record, Schedule, Success, Verification, decode, encode
from daemon.config.limits import NodeLimits
from daemon.sql.dump.session import explained
from mesh.errors import ConflictError, DamagedError, FailedError, UsageError
from query.errors import SqlError
from scheduler.volumes.tools.worker import restic as volume_restic
from scheduler.volumes.tools.worker.protocol import WorkerError

MESH = "aaaaaaaa1111"
DAY_MS = 24 * timing.HOUR_MS


def written(*bodies: list[bytes]) -> bytes:
    writer = Writer((out := io.BytesIO()).write, None, {"id": 1})
    for pieces in bodies:
        writer.add("files", "object", {}, pieces)
    writer.finish({"last": True})
    return out.getvalue()


def bodies_of(content: bytes) -> list[bytes]:
    reader = Reader(MarkedSource(IteratorReader(iter([content]))), str)
    bodies = [entry.body.read() for entry in reader.entries()]
    assert reader.summary == {"last": True}
    return bodies


def test_the_output_does_not_depend_on_the_pieces_and_bodies_may_hold_marks(monkeypatch):
    for seed in range(300):
        choose = random.Random(seed)
        monkeypatch.setattr(marked, "FRAME_BYTES", choose.randint(1, 70))
        parts = [MARK, MARK[: choose.randrange(16)], MARK[choose.randrange(16) :], bytes(9), b"\xf7", b""]
        body = b"".join(choose.choices(parts, k=choose.randrange(12)))
        cuts = [0, *sorted(choose.choices(range(len(body) + 1), k=5)), len(body)]
        content = written([body[start:end] for start, end in pairwise(cuts)], [], [body])
        assert content == written([body], [], [body])
        assert bodies_of(content) == [body, b"", body]


def test_the_stored_format_stays_readable():
    mark = bytes.fromhex("f5c16e0b92d847a31c7db95e64e8238a")
    entry = b'{"section":"files","kind":"object","header":{}}'
    records = b"M\xf7\xf7\xf7\x02{}", b"E\xf7\xf7\xf7/" + entry + b"a\xf7", b'S\xf7\xf7\xf7\r{"last":true}'
    assert bodies_of(mark.join([b"freecloud-records\n\x01", *records])) == [b"a\x00"]


def test_an_insertion_leaves_the_rest_unchanged_and_zeros_give_restic_no_cuts():
    body = random.Random(1).randbytes(3 << 20) + bytes(512)
    before, after = written([body]), written([b"new" + body])
    assert before[-len(body) :] == after[-len(body) :] and bytes(64) not in before


def test_truncated_records_are_refused_and_so_are_unencrypted_ones_from_a_file():
    content = written([b"some content"])
    for length in range(len(content)):
        with pytest.raises(DamagedError):
            bodies_of(content[:length])
    with pytest.raises(UsageError, match="not a backup"):
        Reader(io.BytesIO(content), str)


def test_retention_keeps_days_weeks_and_months_of_complete_backups_of_this_mesh():
    start, periods = datetime(2026, 1, 1, 3, tzinfo=UTC), catalog.Periods(3, 2, 3)
    others = {scheduled_name("f" * 8, 0, catalog.POINTER), f"freecloud-aaaaaaaa-20200101T000000Z{catalog.POINTER}"}
    files = dict.fromkeys(others, 0)
    for half_days in range(2 * 104):
        now = start + timedelta(hours=12 * half_days)
        foretold = catalog.expiring(catalog.archives(files), MESH, 1, periods, now.isoformat())
        files[name := scheduled_name(MESH, now.timestamp(), catalog.POINTER)] = 0
        if is_incomplete := (now.month, now.day) == (3, 31):
            files[catalog.flag_of(name)] = 0
        expired = catalog.expired(catalog.archives(files), MESH, name, 1, periods)
        assert is_incomplete or expired == foretold
        files = {each: 0 for each in files if each not in expired}
    kept = [each.created_at[5:13] for each in catalog.archives(files) if each.name not in others]
    assert kept == ["02-28T15", "03-30T15", "04-12T15", "04-13T15", "04-14T15"] and others <= set(files)


@pytest.mark.parametrize(("every_days", "expected"), [(1, [0, 7, 14, 21]), (3, [0, 6, 12, 18]), (10, [0, 10, 20])])
def test_a_schedule_verifies_at_least_once_a_week_or_at_every_run(every_days, expected):
    record, verified = Record(Schedule("/b", every_days * 86_400, "", 7, "", 0, incremental=True), 0), []
    for day in range(0, 22, every_days):
        began, checked = day * DAY_MS + 20, None
        if timing.should_verify(record, began):
            verified.append(day)
            checked = Verification("n", began + timing.HOUR_MS, "", "")
        record = decode(encode(timing.finished(record, Success("n", began, began, "", 1, []), "", checked)))
    assert verified == expected
    assert timing.begun(record.schedule, record).verification == record.verification
    assert timing.begun(replace(record.schedule, location="/c"), record).verification is None


@pytest.mark.parametrize(("is_partial", "advice"), [(False, "check the disk"), (True, "correct or drop")])
def test_a_partial_load_has_its_own_advice_and_is_repeated_only_weekly_or_on_request(is_partial, advice):
    checked = Verification("n", 0, "", "it lacks an index", is_partial)
    record = decode(encode(Record(Schedule("/b", 86_400, "", 7, "", 0), DAY_MS, verification=checked)))
    assert advice in problems.find_problem(record, 0, problems.Writer.RUNNING, str).hint
    assert timing.should_verify(record, DAY_MS) is not is_partial
    assert timing.should_verify(record, DAY_MS // 2) and timing.should_verify(record, 7 * DAY_MS)


@pytest.fixture
def verify_tables(monkeypatch, tmp_path):
    """A function that verifies a backup with built-in tables, and returns the faults."""
    monkeypatch.setattr(child.operations, "verify", lambda location, key, progress, load: load("databases", iter(())))
    context = SimpleNamespace(home=tmp_path, progress=None)
    return lambda: child._verify(None, None, None, context, NodeLimits())


@pytest.mark.parametrize(
    ("name", "value", "why"),
    [
        ("SPARE_BYTES", 1 << 60, "disk is too full"),
        ("PROGRAM", ("true",), "did not start"),
        ("TRIAL_S", 0.1, "took over"),
    ],
)
def test_a_scratch_node_that_cannot_run_is_no_sign_of_damage(monkeypatch, verify_tables, name, value, why):
    monkeypatch.setattr(trial, "SPARE_BYTES", -(1 << 60))
    monkeypatch.setattr(trial, "PROGRAM", ("sh", "-c", "read line"))
    monkeypatch.setattr(trial, name, value)
    (fault,) = verify_tables()
    assert why in fault.why and not child._may_be_damage(fault)


@pytest.mark.parametrize(("sqlstate", "is_fault"), [("42601", True), ("53100", False)])
def test_a_table_that_does_not_load_may_be_damaged_unless_the_node_is_the_cause(
    monkeypatch, verify_tables, sqlstate, is_fault
):
    def restore(entries, context):
        with explained("cannot restore the table t"):
            raise SqlError(sqlstate, "it failed")

    monkeypatch.setattr(trial, "_scratch_node", lambda home, limits: nullcontext())
    monkeypatch.setattr(trial.databases, "restore", restore)
    assert list(map(child._may_be_damage, verify_tables())) == [is_fault]


def test_a_released_schedule_stays_one_of_archives():
    schedule = {"location": "/b", "every_s": 60, "cron": "", "keep": 7, "node": "", "set_ms": 0}
    record = decode(json.dumps({"schedule": schedule, "due_ms": 0, "run": None, "success": None, "failure": None}))
    assert not record.schedule.incremental and timing.should_verify(record, 0)


@pytest.fixture
def clock(monkeypatch):
    """Replace the clock of leases by one that advances while a writer waits."""
    now = [0.0]
    monkeypatch.setattr(leases, "boottime", lambda: now[0])
    monkeypatch.setattr(leases, "POLL_S", 0.001)
    return now


def test_the_lease_of_another_machine_is_taken_over_only_after_its_heartbeat_stops(tmp_path, clock):
    (tmp_path / (foreign := f"{'f' * 16}-1-1-{'0' * 8}")).touch()

    def wait(text):
        clock[0] += 10
        if clock[0] <= 300:
            (tmp_path / f"{foreign}.{clock[0]:.0f}").touch()

    with Lease(Folder(tmp_path)).held(wait):
        assert 300 + leases.TAKEOVER_S < clock[0] <= 320 + leases.TAKEOVER_S
        assert len(list(tmp_path.iterdir())) == 1
    assert not list(tmp_path.iterdir())


def test_a_holder_notices_a_missed_heartbeat_and_a_takeover(tmp_path, clock):
    first, second = Lease(Folder(tmp_path)), Lease(Folder(tmp_path))
    with first.held(print):
        first.check_recent()
        clock[0] += leases.FENCE_S + 1
        with pytest.raises(ConflictError, match="cannot renew"):
            first.check_recent()
        with second.held(lambda text: clock.append(clock.pop() + 10)):
            second.check(asking=True)
            with pytest.raises(ConflictError, match="taken over"):
                first.check(asking=True)


def test_writers_that_start_together_take_turns(tmp_path, clock, monkeypatch):
    monkeypatch.setattr(leases, "BEAT_S", 0.002)
    inside, seen = [], []

    def write():
        with (lease := Lease(Folder(tmp_path))).held(str):
            inside.append(lease)
            threading.Event().wait(0.01)
            lease.check(asking=True)
            seen.append(len(inside))
            inside.remove(lease)

    threads = [threading.Thread(target=write) for _ in range(3)]
    for each in threads:
        each.start()
    for each in threads:
        each.join()
    assert seen == [1, 1, 1]


STUCK_RESTIC = """
import signal, sys
signal.signal(signal.SIGTERM, lambda *_: sys.exit("Fatal: unable to save snapshot: context canceled"))
print("Save(<data/822b141e5b>) failed: write 82-tmp-7: no space left on device", file=sys.stderr, flush=True)
signal.alarm(30)
signal.pause()
"""


def test_a_restic_that_hangs_after_a_failed_upload_is_stopped_and_names_the_cause(tmp_path):
    (program := tmp_path / "restic").write_text(f"#!{sys.executable}{STUCK_RESTIC}")
    program.chmod(0o700)
    with Restic(program, Folder(tmp_path), "password").start("cannot write", "backup", feeding=True) as running:
        with pytest.raises(FailedError) as raised:
            running.finish()
        assert raised.value.stable_code == DESTINATION_FULL
    with pytest.raises(WorkerError, match="no space left on device"):
        volume_restic.Restic(str(program)).lines("backup")
