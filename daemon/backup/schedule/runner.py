"""Runs scheduled backups on a node: claims a due run through Raft, makes the backup, and records the result."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial
from math import inf
from pathlib import Path

import trio

from consensus.ledger.records import MemberStatus, SecretRecord
from daemon.backup.own_folders import node_folder_around
from daemon.backup.schedule import process
from daemon.backup.schedule.messages import RECORD, Progress
from daemon.backup.schedule.problems import Writer, find_problem, problem, verification_summary
from daemon.backup.schedule.records import Failure, Record, Run, Schedule, Success, Verification
from daemon.backup.schedule.store import change_record, read_record
from daemon.backup.schedule.timing import Timer, finished
from daemon.base.children import Message
from daemon.base.clock import wall_ms
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import live_members
from daemon.monitoring.alerts.findings import Finding
from mesh.errors import FreecloudError
from mesh.job import Jobs
from mesh.names import NodeId

RETRY_S = 3.0
FOLDER_S = 1.5
FOLDER_EVERY_S, FOLDER_PATIENT_S = 5.0, 30.0
"""Between two checks of the schedule's folder, and the time that a sleeping disk gets to answer one."""
PAUSE_S = 0.25
"""Between two looks at the record, because a busy mesh signals a change with every commit."""


class Runner:
    def __init__(self, core: NodeCore, jobs: Jobs) -> None:
        self._core, self._me = core, core.identity.node_id
        self._jobs = jobs
        self._decoded: tuple[SecretRecord | None, Record | None] = None, None
        self._clock_offset_ms = 0  # of the leader's clock, which all nodes go by
        self._trouble = ""
        self._folder_thread = trio.CapacityLimiter(1)  # a disk that hangs keeps only this one
        self.progress = Progress()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_folder)
            await self._follow_schedule()

    async def _follow_schedule(self) -> None:
        core = self._core
        uptime_ms = int((trio.current_time() - core.started_at) * 1000)
        timer = Timer(self._me, await self._now_ms() - uptime_ms)
        while True:
            seen = core.ledger.state.secrets.get(RECORD)
            try:
                pause_s, self._trouble = await self._step(timer), ""
            except FreecloudError as error:
                pause_s, self._trouble = RETRY_S, str(error)
            with trio.move_on_after(pause_s):
                await self._wait_for_change(seen)

    def problem(self, report: Progress | None = None) -> Finding | None:
        """Find the problem. A `report` from the schedule's node has newer facts on its folder than the record."""
        try:
            record = self._record()
        except FreecloudError as error:
            return problem(f"cannot read the backup schedule: {error}")
        if record is None:
            return None
        if report is not None:
            record = replace(record, folder_problem=report.folder_problem)
        now_ms, writer = wall_ms() + self._clock_offset_ms, writer_of(self._core, record.schedule)
        return find_problem(record, now_ms, writer, partial(node_name, self._core), self._trouble)

    async def report(self) -> Progress:
        """Return the progress of this node's run, and check the schedule's folder if it is on this node."""
        if (schedule := self._own_folder_schedule()) is None:
            return self.progress
        why, _ = await self._check_folder(schedule, FOLDER_S)
        return replace(self.progress, folder_problem=why)

    def _own_folder_schedule(self) -> Schedule | None:
        record = self._record()
        if record is None or record.is_paused or record.schedule.node != self._me or not record.schedule.is_folder:
            return None
        return record.schedule

    async def _check_folder(self, schedule: Schedule, limit_s: float) -> tuple[str, str]:
        """Return the record's `folder_problem` and `node_folder`."""

        def check() -> tuple[str, str]:
            return _folder_problem(schedule), node_folder_around(Path(schedule.location), self._core.home.root)

        with trio.move_on_after(limit_s):
            return await trio.to_thread.run_sync(check, abandon_on_cancel=True, limiter=self._folder_thread)
        return "its disk does not answer", ""

    async def _watch_folder(self) -> None:
        """Record when this node's folder goes or returns, so that the `status` of every node knows."""
        while True:
            seen = self._core.ledger.state.secrets.get(RECORD)
            try:
                if (schedule := self._own_folder_schedule()) is None:
                    await self._wait_for_change(seen)
                    continue
                await self._record_folder(schedule, *await self._check_folder(schedule, FOLDER_PATIENT_S))
            except FreecloudError as error:
                self._trouble = str(error)
            await trio.sleep(FOLDER_EVERY_S)

    async def _record_folder(self, schedule: Schedule, why: str, node_folder: str) -> None:
        def changed(found: Record | None) -> Record | None:
            if found is None or found.schedule != schedule:
                return None
            checked = replace(found, folder_problem=why, node_folder=node_folder)
            return None if checked == found else checked

        if changed(self._record()) is not None:
            await change_record(self._core, changed)

    async def _step(self, timer: Timer) -> float:
        """Do what is due, and return the seconds until the next step."""
        core = self._core
        if self._record() is None:
            return inf
        now_ms = await self._now_ms()
        if (record := self._record()) is None or core.is_ending():
            return RETRY_S
        state, living = core.ledger.state, live_members(core)
        able = [each for each in living if state.members[each].is_always_on]
        able.sort(key=lambda each: (state.members[each].status is MemberStatus.DRAINING, each in state.hosted, each))
        step = timer.step(now_ms, record, living, able)
        if step.change is None:
            return (step.again_ms - now_ms) / 1000
        changed = await change_record(core, lambda found: step.change if found == record else None)
        if changed is not None and changed.run is not None:
            await self._back_up(changed, changed.run)
        elif changed is not None and changed.failure is not None:
            self._announce(changed.failure)
        return 0.0

    async def _back_up(self, record: Record, run: Run) -> None:
        """Make the backup and record its result, unless the schedule changes or another node takes over."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_when_replaced, run, nursery.cancel_scope)
            result, marker, checked = await self._attempt(record, run)
            self._announce(result)
            if checked is not None:
                self._announce_verification(checked)
            while True:
                try:
                    await change_record(
                        self._core,
                        lambda found: finished(found, result, marker, checked) if found and found.run == run else None,
                    )
                    break
                except FreecloudError as error:
                    self._trouble = str(error)
                    await trio.sleep(RETRY_S)
            nursery.cancel_scope.cancel()

    async def _attempt(self, record: Record, run: Run) -> tuple[Success | Failure, str, Verification | None]:
        """Return the result, the marker of the folder that was written to, and the verification if one was due."""
        try:
            made = await process.back_up(self._core, self._jobs, record, self._set_progress)
        except FreecloudError as error:
            return Failure(self._me, await self._now_ms(), str(error)), "", None
        finally:
            self.progress = Progress()
        ended_ms, location, size_bytes = await self._now_ms(), made["location"], made["size_bytes"]
        last_complete = made["last_complete"]
        success = Success(self._me, run.started_ms, ended_ms, location, size_bytes, made["warnings"], last_complete)
        return replace(success, added_bytes=made["added_bytes"]), made["marker"], verification_of(made, success)

    def _set_progress(self, progress: Progress) -> None:
        self.progress = progress

    async def _cancel_when_replaced(self, run: Run, scope: trio.CancelScope) -> None:
        while True:
            with suppress(FreecloudError):  # during a key rotation, the key may arrive after the record
                if (record := self._record()) is None or record.run != run:
                    scope.cancel()
            await trio.sleep(1.0)

    async def _wait_for_change(self, seen: SecretRecord | None) -> None:
        core = self._core
        while core.ledger.state.secrets.get(RECORD) == seen:
            await core.change_signal.wait_after(core.change_signal.count)
            await trio.sleep(PAUSE_S)

    def _announce(self, result: Success | Failure) -> None:
        if isinstance(result, Failure):
            self._core.events.add("backup.failed", f"the scheduled backup failed: {result.message}")
        else:
            warned = ", with warnings; see `freecloud backup schedule show`" if result.warnings else ""
            self._core.events.add("backup.created", f"backed up to {result.location}{warned}")

    def _announce_verification(self, checked: Verification) -> None:
        if checked.error:
            self._core.events.add("backup.failed", verification_summary(checked))
        else:
            self._core.events.add("backup.verified", f"verified {checked.location}")

    def _record(self) -> Record | None:
        if (stored := self._core.ledger.state.secrets.get(RECORD)) is not self._decoded[0]:
            self._decoded = stored, read_record(self._core)
        return self._decoded[1]

    async def _now_ms(self) -> int:
        now_ms = await self._core.leaders_clock.now_ms()
        self._clock_offset_ms = now_ms - wall_ms()
        return now_ms


def verification_of(made: Message, success: Success) -> Verification | None:
    """Return the verification in the result of the backup process, if one was due."""
    if (error := made["verification_error"]) is None:
        return None
    is_unfinished = bool(error) and not (made["is_partial"] or made["may_be_damaged"])
    return Verification(success.node, success.ended_ms, success.location, error, made["is_partial"], is_unfinished)


def _folder_problem(schedule: Schedule) -> str:
    """Say why the folder is not the one that the schedule was set for, or return "". It blocks."""
    try:
        Path(schedule.location).stat()
        has_marker = Path(schedule.location, schedule.marker).exists()
    except FileNotFoundError:
        return "it does not exist"
    except OSError as error:
        return error.strerror or str(error)
    return "" if has_marker else "it is not on the disk that the schedule was set for"


def writer_of(core: NodeCore, schedule: Schedule) -> Writer:
    state, node = core.ledger.state, NodeId(schedule.node)
    if not node or node in live_members(core):
        return Writer.RUNNING
    if (member := state.active_members().get(node)) is None:
        return Writer.REMOVED
    return Writer.DOWN if node in state.outs and not member.is_part_time else Writer.ABSENT


def node_name(core: NodeCore, node_id: str) -> str:
    return next((each.name for key, each in core.ledger.state.members.items() if key == node_id), node_id[:8])
