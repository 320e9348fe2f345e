"""The timing of scheduled backups, on three nodes in virtual time."""

from __future__ import annotations

import json
import random
from dataclasses import replace
from itertools import pairwise

import pytest

from daemon.backup.schedule import timing
from daemon.backup.schedule.records import Failure, Record, Run, Schedule, Success, decode, encode
from daemon.backup.schedule.timing import HOUR_MS, MINUTE_MS, Timer, begun, finished, is_overdue, requested

DAY_MS = 24 * HOUR_MS
START_MS = 20_000 * DAY_MS
DAILY = Schedule("s3://b/", 86_400, "", 7, "", START_MS)
RUN_MS = 10 * MINUTE_MS


class Mesh:
    """Each node steps when its timer asks, or when the record changes. A change is atomic, as through Raft."""

    def __init__(self, schedule: Schedule = DAILY) -> None:
        self.now, self.record = START_MS, begun(schedule, None)
        self.timers = {node: Timer(node, 0) for node in "abc"}
        self.wake = dict.fromkeys("abc", self.now)
        self.running: dict[str, Run] = {}
        self.failing: set[str] = set()
        self.unheard: set[str] = set()  # alive, but down in the others' view
        self.starts: list[tuple[str, int]] = []
        self.successes: list[tuple[str, int]] = []

    def stop(self, nodes: str) -> None:
        for node in nodes:
            del self.timers[node], self.wake[node]
            self.running.pop(node, None)

    def start(self, nodes: str) -> None:
        for node in nodes:
            self.timers[node], self.wake[node] = Timer(node, self.now), self.now

    def request(self) -> None:
        self.record = requested(self.record, self.now)
        self.wake |= dict.fromkeys(self.wake, self.now)

    def run(self, duration_ms: int) -> None:
        until = self.now + duration_ms
        while self.wake and self.wake[node := min(self.wake, key=self.wake.__getitem__)] <= until:
            self.now, before = self.wake[node], self.record
            self._end(node) if node in self.running else self._step(node)
            if self.record != before:
                self.wake |= {each: self.now for each in self.wake if each not in self.running}
        self.now = until

    def _step(self, node: str) -> None:
        living = sorted(self.timers.keys() - self.unheard | {node})
        step = self.timers[node].step(self.now, self.record, living, living)
        assert step.change is not None or step.again_ms > self.now
        self.record, self.wake[node] = step.change or self.record, step.again_ms
        if step.change and step.change.run:
            self.running[node], self.wake[node] = step.change.run, self.now + (1 if node in self.failing else RUN_MS)
            self.starts.append((node, self.now - START_MS))

    def _end(self, node: str) -> None:
        if (run := self.running.pop(node)) != self.record.run:
            return
        if node in self.failing:
            self.record = finished(self.record, Failure(node, self.now, "no"))
        else:
            self.record = finished(self.record, Success(node, run.started_ms, self.now, "", 1, []))
            self.successes.append((node, run.started_ms - START_MS))


def test_an_interval_starts_at_once_and_does_not_drift():
    mesh = Mesh()
    mesh.run(2 * DAY_MS + HOUR_MS)
    assert mesh.starts == mesh.successes == [("a", 0), ("a", DAY_MS), ("a", 2 * DAY_MS)]


@pytest.mark.parametrize(
    ("changes", "hours"),
    [
        ({"keep": 1}, [0, 24]),
        ({"every_s": 12 * 3600}, [0, 12, 24]),
        ({"every_s": 9 * 3600}, [0, 10, 18]),
        ({"every_s": 48 * 3600}, [0]),
        ({"every_s": 0, "cron": "0 20 * * *"}, [0, 20]),
    ],
)
def test_a_changed_interval_counts_from_the_last_backup(changes, hours):
    mesh = Mesh()
    mesh.run(10 * HOUR_MS)
    mesh.record = timing.retimed(mesh.record, replace(DAILY, **changes), mesh.now)
    mesh.run(15 * HOUR_MS)
    assert [at // HOUR_MS for _, at in mesh.successes] == hours


def test_a_change_keeps_the_run_in_progress_and_the_next_retry():
    yearly = replace(DAILY, every_s=0, cron="0 0 1 1 *")
    for record in (Record(DAILY, START_MS, run=Run("a", START_MS)), Record(DAILY, START_MS + HOUR_MS, failures=9)):
        changed = timing.retimed(record, yearly, START_MS + MINUTE_MS)
        assert (changed.schedule.cron, replace(changed, schedule=DAILY)) == (yearly.cron, record)


def test_cron_waits_for_its_slots():
    mesh = Mesh(replace(DAILY, every_s=0, cron="0 1,3 * * *"))
    mesh.run(4 * HOUR_MS)
    assert mesh.starts == [("a", HOUR_MS), ("a", 3 * HOUR_MS)]


def test_a_backup_that_outlasts_the_interval_skips_slots():
    mesh = Mesh(replace(DAILY, every_s=240))
    mesh.run(25 * MINUTE_MS)
    assert [at // MINUTE_MS for _, at in mesh.starts] == [0, 12, 24]


def test_missed_runs_are_made_up_once():
    mesh = Mesh()
    mesh.run(HOUR_MS)
    mesh.stop("abc")
    mesh.run(5 * DAY_MS)
    assert is_overdue(mesh.record, mesh.now)
    mesh.start("cba")
    mesh.run(DAY_MS)
    assert [at for _, at in mesh.starts] == [0, 5 * DAY_MS + HOUR_MS + timing.SETTLE_MS, 6 * DAY_MS]
    assert not is_overdue(mesh.record, mesh.now)


@pytest.mark.parametrize("restarts", [False, True])
def test_another_node_takes_over_an_interrupted_run(restarts):
    mesh = Mesh()
    mesh.run(MINUTE_MS)
    mesh.stop("a")
    mesh.start("a" if restarts else "")
    mesh.run(RUN_MS + MINUTE_MS)
    assert [node for node, _ in mesh.successes] == ["b"]
    assert (mesh.record.failures, mesh.record.failure.node) == (0, "a")


def test_a_pinned_schedule_waits_for_its_node_and_becomes_overdue():
    mesh = Mesh(replace(DAILY, node="b"))
    mesh.stop("b")
    mesh.run(HOUR_MS)
    assert not mesh.starts
    assert is_overdue(mesh.record, mesh.now)
    mesh.start("b")
    mesh.run(HOUR_MS)
    assert [node for node, _ in mesh.successes] == ["b"]


def test_failures_back_off_and_go_round_the_nodes():
    mesh = Mesh()
    mesh.failing = set("abc")
    mesh.run(4 * HOUR_MS)
    pauses_s = [(later - earlier) // 1000 for (_, earlier), (_, later) in pairwise(mesh.starts)]
    assert pauses_s == [30, 60, 120, 240, 480, 960, 1920, 3600, 3600]
    assert "".join(node for node, _ in mesh.starts) == "abcabcabca"
    mesh.failing = set()
    mesh.run(2 * HOUR_MS)
    assert (len(mesh.successes), mesh.record.failures, mesh.record.due_ms) == (1, 0, START_MS + DAY_MS)


def test_a_node_that_never_claims_loses_its_turn():
    step = Timer("b", 0).step(START_MS + timing.TURN_MS, begun(DAILY, None), "abc", "abc")
    assert step.change.run == Run("b", START_MS + timing.TURN_MS)


def test_a_due_time_from_a_clock_that_was_years_ahead_is_not_awaited():
    assert Timer("a", 0).step(START_MS, Record(DAILY, START_MS + 900 * DAY_MS), "a", "a").change.run


@pytest.mark.parametrize("at", [HOUR_MS, DAY_MS - RUN_MS // 2])
def test_a_requested_run_starts_at_once_and_replaces_no_slot(at):
    mesh = Mesh()
    mesh.run(at)
    mesh.request()
    mesh.run(2 * DAY_MS + HOUR_MS - at)
    assert mesh.successes == [("a", 0), ("a", at), ("a", max(DAY_MS, at + RUN_MS)), ("a", 2 * DAY_MS)]


def test_a_request_is_refused_while_another_waits_or_a_backup_runs():
    record = begun(DAILY, None)
    assert requested(requested(record, START_MS), START_MS) is None
    assert requested(replace(record, run=Run("a", START_MS)), START_MS) is None


def test_a_request_that_meets_a_slot_is_one_run():
    mesh = Mesh()
    mesh.request()
    mesh.run(HOUR_MS)
    assert mesh.starts == [("a", 0)]


def test_a_requested_run_that_fails_is_retried_and_leaves_the_slots():
    mesh = Mesh(replace(DAILY, node="b"))
    mesh.run(HOUR_MS)
    mesh.failing = {"b"}
    mesh.request()
    mesh.run(1000)
    assert (mesh.record.failures, mesh.record.requested_ms) == (1, 0)
    mesh.failing = set()
    mesh.request()  # need not wait for the retry
    mesh.run(HOUR_MS)
    assert (mesh.successes, mesh.record.due_ms) == ([("b", 0), ("b", HOUR_MS + 1000)], START_MS + DAY_MS)


def test_the_next_node_in_line_takes_a_request_that_the_first_ignores():
    record = requested(Record(DAILY, START_MS + DAY_MS), START_MS)
    assert Timer("b", 0).step(START_MS, record, "ab", "ab") == timing.Step(START_MS + timing.TURN_MS)
    assert Timer("b", 0).step(START_MS + timing.TURN_MS, record, "ab", "ab").change.run.node == "b"
    assert Timer("a", 0).step(START_MS - HOUR_MS, record, "ab", "ab").change.run, "its clock is behind"


def test_a_request_fails_if_its_node_stays_away():
    mesh = Mesh(replace(DAILY, node="b"))
    mesh.run(HOUR_MS)
    mesh.request()
    mesh.stop("b")
    mesh.run(HOUR_MS)
    assert (mesh.record.requested_ms, mesh.record.failures, mesh.record.failure.node) == (0, 1, "b")
    assert "did not start within 15 minutes" in mesh.record.failure.message


@pytest.mark.parametrize("seed", range(5))
def test_no_slot_has_two_backups_whatever_fails(seed):
    rng, mesh = random.Random(seed), Mesh(replace(DAILY, every_s=1800))
    for _ in range(40):
        node = rng.choice("abc")
        mesh.stop(node) if node in mesh.timers and rng.random() < 0.5 else mesh.start(node * (node not in mesh.timers))
        mesh.failing, mesh.unheard = set(rng.sample("abc", rng.randrange(2))), set(rng.sample("abc", rng.randrange(2)))
        mesh.run(rng.randrange(15 * MINUTE_MS))
    mesh.failing, mesh.unheard, before = set(), set(), len(mesh.successes)
    mesh.start("".join(set("abc") - mesh.timers.keys()))
    mesh.run(HOUR_MS)
    slots = [at // (30 * MINUTE_MS) for _, at in mesh.successes]
    assert len(set(slots)) == len(slots) > before


def test_the_record_survives_encoding_and_newer_fields_and_hides_its_secrets():
    schedule = replace(DAILY, key="KEY", credential={"secret_access_key": "SECRET"})
    record = Record(schedule, 1, 2, Run("a", 3), Success("a", 1, 2, "x", 3, ["é"]), Failure("b", 4, "no"))
    stored = json.loads(encode(record))
    stored["later"] = stored["schedule"]["later"] = 1
    assert decode(json.dumps(stored).encode()) == record
    del stored["requested_ms"]  # as an older version writes it
    assert decode(json.dumps(stored).encode()) == record
    assert "KEY" not in repr(record)
    assert "SECRET" not in repr(record)


def test_a_cron_schedule_follows_its_time_zone_and_a_stored_one_stays_in_utc() -> None:
    schedule = replace(DAILY, every_s=0, cron="0 9 * * *", timezone="Asia/Kolkata")
    assert begun(schedule, None).due_ms == START_MS + 3 * HOUR_MS + 30 * MINUTE_MS
    stored = json.loads(encode(Record(schedule, 0)))
    del stored["schedule"]["timezone"]
    assert timing.slot_after(decode(json.dumps(stored).encode()).schedule, START_MS) == START_MS + 9 * HOUR_MS
