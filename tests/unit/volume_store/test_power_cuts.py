"""A follower's store under random changes, stale tails, copies, kills and power cuts, compared with a model."""

from __future__ import annotations

import os
import random
import shutil
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from mesh.errors import DamagedError
from scheduler.volumes.store import copying, data_files, frames
from scheduler.volumes.store.content import Content
from scheduler.volumes.store.copying import CopyReceiver, CopySender
from scheduler.volumes.store.extraction import extract
from scheduler.volumes.store.frames import FrameId
from scheduler.volumes.store.inspection import inspect
from scheduler.volumes.store.meta import Meta
from scheduler.volumes.store.scrub import Comparer
from scheduler.volumes.store.store import META, Checkpoint, Store
from tests.unit.volume_store.disk import Disk, PowerCut
from tests.unit.volume_store.model import GROUP, Model, append, new_store, replay, transfer


class Run:
    """A primary that never fails, and a follower on a disk that does."""

    def __init__(self, folder: Path, seed: int, patch: pytest.MonkeyPatch) -> None:
        self.rng = random.Random(seed)
        self.folder = folder
        self.events: Counter[str] = Counter()
        self.disk: Disk | None = None
        self._intercept(patch)
        self.primary = new_store(folder / "primary")
        self.follower = new_store(folder / "follower", is_empty=True)
        self.disk = Disk(self.follower.path, self.rng)
        self.comparer = Comparer(self.primary)
        self.epoch = 1
        self.log = [frames.START]  # the primary's frames
        self.models = {frames.START: Model()}
        self.sent = [frames.START]  # the frames that the follower may have, from its last synced one on
        self.checkpoint: Checkpoint | None = None

    def _intercept(self, patch: pytest.MonkeyPatch) -> None:
        def watching(path: Path) -> Disk | None:
            return self.disk if self.disk is not None and path.is_relative_to(self.disk.store) else None

        def sync(descriptor: int) -> None:
            path = Path(f"/proc/self/fd/{descriptor}").readlink()
            if disk := watching(path):
                disk.sync(path)

        def sync_all(path: Path) -> None:
            if disk := watching(path):
                disk.sync_all()

        def commit(meta: Meta, last_applied: FrameId, real: Callable[..., None] = Meta.commit) -> None:
            real(meta, last_applied)
            if disk := watching(meta.path):
                disk.note_commit()

        def replace(source: Path, target: Path, real: Callable[..., Path] = Path.replace) -> None:
            real(source, target)
            if (disk := watching(target)) and target.name == META:
                disk.note_new_meta()

        patch.setattr(os, "fsync", sync)
        patch.setattr(os, "fdatasync", sync)
        patch.setattr(data_files, "sync_file_system", sync_all)
        patch.setattr(copying, "sync_file_system", sync_all)
        patch.setattr("scheduler.volumes.store.extraction.sync_file_system", sync_all)
        patch.setattr(Meta, "commit", commit)
        patch.setattr(Path, "replace", replace)
        patch.setattr(copying, "_SHARDS_PER_MESSAGE", 64)
        patch.setattr(copying, "_CHUNKS_PER_MESSAGE", 2)
        patch.setattr("scheduler.volumes.store.content.CHANGED_CHUNKS_MAX", self.rng.choice((2, 128)))
        patch.setattr(data_files, "SINGLE_SYNCS_MAX", self.rng.choice((2, 64)))
        patch.setattr(data_files, "DESCRIPTORS_MAX", 3)

    def close(self) -> None:
        self.primary.close()
        self.follower.close()

    def play(self, steps: int) -> None:
        assert self.disk is not None
        actions = {
            self.write: 20,
            self.write_much: 2,
            self.receive: 20,
            self.sync: 10,
            self.apply: 15,
            self.advance_checkpoint: 12,
            self.add_stale_tail: 3,
            self.verify: 3,
            self.kill: 2,
            self.cut_power: 4,
            self.plan_cut: 5,
        }
        for _ in range(steps):
            try:
                self.rng.choices(list(actions), list(actions.values()))[0]()
                if self.rng.random() < 0.5:
                    self.disk.observe()
            except PowerCut:
                self.events["cut in a sync"] += 1
                self.cut_power()
        self.disk.syncs_until_cut = None
        self.verify()

    # The primary.

    def write(self) -> None:
        model = self.models[self.log[-1]]
        changes = [self.comparer.next()] if self.rng.random() < 0.15 else model.random_changes(self.rng)
        append(self.primary, changes, self.epoch)
        replay(self.primary)
        self.log.append(self.primary.ring.last)
        self.models[self.log[-1]] = model.after(changes)

    def write_much(self) -> None:
        for _ in range(40):
            self.write()

    # The follower.

    def _append(self, frame: bytes) -> None:
        self.sent.append(frames.peek(frame).id)
        self.follower.ring.append(frame)

    def _last_match(self) -> int:
        ring, position = self.follower.ring, self.follower.ring.last.position
        while position > self.follower.applied.position:
            if (ring.term_at(position).epoch, position) in self.log[position : position + 1]:
                break
            position -= 1
        return position

    def receive(self) -> None:
        follower = self.follower
        if follower.needs_copy or self._last_match() + 1 < self.primary.ring.first:
            self.copy()
            return
        if (match := self._last_match()) < follower.ring.last.position:
            self.events["truncation"] += 1
            self.sent = [self.log[match], *self.sent] if match < self.sent[0].position else self.sent
            follower.truncate(match)
            self.sent = [follower.ring.last]
        for position in range(match + 1, min(match + 6, len(self.log))):
            frame = self.primary.ring.read(position)
            if not follower.ring.has_room(len(frame)):
                break
            self._append(frame)

    def add_stale_tail(self) -> None:
        """Append frames of a primary that is then deposed."""
        if self.follower.needs_copy or self.follower.ring.last != self.log[-1]:
            return
        for _ in range(3):
            model = self.models[self.follower.ring.last]
            changes = model.random_changes(self.rng)
            frame = frames.encode(self.follower.ring.last, self.epoch, 7, changes)
            if self.follower.ring.has_room(len(frame)):
                self.models[frames.peek(frame).id] = model.after(changes)
                self._append(frame)
        self.epoch += 1
        self.write()

    def sync(self) -> None:
        self.follower.ring.sync()
        self.sent = [self.follower.ring.last]

    def apply(self) -> None:
        follower = self.follower
        for _ in range(self.rng.randrange(8)):
            if not follower.needs_copy and follower.applied.position < min(follower.ring.synced, self._last_match()):
                follower.apply_next()
                assert not follower.difference

    def advance_checkpoint(self) -> None:
        if self.checkpoint is None or self.rng.random() < 0.1:
            self.checkpoint = self.follower.begin_checkpoint()
        elif not self.checkpoint.is_flushed:
            self.checkpoint.flush()
        else:
            self.follower.finish_checkpoint(self.checkpoint)
            self.checkpoint = None

    def copy(self) -> None:
        """Copy while the primary goes on writing."""
        assert self.disk is not None
        sender, receiver = CopySender(self.primary, self.follower.copy_since), CopyReceiver(self.follower)
        self.checkpoint = None
        with closing(sender), closing(receiver):
            for _ in transfer(sender, receiver):
                if self.rng.random() < 0.2:
                    self.write()
                    self.disk.observe()
                if self.rng.random() < 0.02:
                    self.events["interrupted copy"] += 1
                    return
            receiver.flush()
            self.sent.append(sender.base)
            receiver.finish()
        self.sent = [sender.base]
        self.events["copy"] += 1

    def verify(self) -> None:
        follower = self.follower
        while not follower.is_exact or follower.applied != self.log[-1]:
            if follower.applied == self.log[-1] and not follower.needs_copy:
                self.write()  # the store waits for the position of a stale tail
            self.receive()
            self.sync()
            self.apply()
            if follower.ring.free_bytes < 80_000:
                follower.checkpoint()
        assert [term.epoch for term in follower.history()] == [term.epoch for term in self.primary.history()]
        self.models[self.log[-1]].check(follower)

    # Faults.

    def plan_cut(self) -> None:
        assert self.disk is not None
        self.disk.syncs_until_cut = self.rng.randrange(8)

    def kill(self) -> None:
        self.follower.close()
        self._reopen()

    def cut_power(self) -> None:
        assert self.disk is not None
        self.follower.close()
        self.disk.syncs_until_cut = None
        self.disk.cut_power()
        self.events["power cut"] += 1
        self._reopen()

    def _reopen(self) -> None:
        self.checkpoint = None
        if self.rng.random() < 0.3:
            self._check_extraction()
        self.follower = Store.open(self.follower.path, GROUP)
        if not self.follower.needs_copy:
            assert self.follower.ring.last in self.sent, "a synced frame is lost, or a discarded one is back"
        self.sent = [self.follower.ring.last]

    def _check_extraction(self) -> None:
        summary, target = inspect(self.follower.path), self.folder / "extracted"
        report = extract(self.follower.path, target)
        assert bool(report.problems) != summary.is_complete, report.problems
        if summary.is_complete:
            model = self.models[summary.last]
            files = {os.fsencode(each.name): each.read_bytes() for each in target.iterdir()}
            is_equal = files == {name: model.file(number) for name, number in model.names.items()}
            assert is_equal, "the extracted files differ"
            self.events["extraction"] += 1
        shutil.rmtree(target)


def play(folder: Path, seed: int, steps: int = 150) -> Counter[str]:
    with pytest.MonkeyPatch.context() as patch, closing(Run(folder / str(seed), seed, patch)) as run:
        run.play(steps)
    shutil.rmtree(folder / str(seed))
    return run.events


def test_a_store_equals_its_model_after_faults(tmp_path: Path) -> None:
    events = sum((play(tmp_path, seed) for seed in range(3)), Counter[str]())
    assert {"power cut", "cut in a sync", "copy", "extraction"} <= events.keys()


@pytest.mark.nightly
@pytest.mark.parametrize("first_seed", range(100, 200, 25))
def test_a_store_equals_its_model_after_many_faults(tmp_path: Path, first_seed: int) -> None:
    events = sum((play(tmp_path, seed, 400) for seed in range(first_seed, first_seed + 25)), Counter[str]())
    assert {"truncation", "interrupted copy"} <= events.keys()


def _skip(*arguments: object) -> None:
    pass


def _forget_truncations(patch: pytest.MonkeyPatch, real: Callable[..., None] = Content.set_length) -> None:
    def set_length(content: Content, inode: int, length: int) -> None:
        real(content, inode, length)
        content.meta.query("DELETE FROM truncations")

    patch.setattr(Content, "set_length", set_length)


FLAWS: dict[str, Callable[[pytest.MonkeyPatch], None]] = {
    "unflushed-data": lambda patch: patch.setattr(data_files.Unsynced, "flush", _skip),
    "unflushed-meta": lambda patch: patch.setattr("scheduler.volumes.store.store.sync_path", _skip),
    "unsynced-log": lambda patch: patch.setattr("scheduler.volumes.store.log_file.LogFile.sync", _skip),
    "forgotten-truncation": _forget_truncations,
}


@pytest.mark.nightly_except("unsynced-log")
@pytest.mark.parametrize("flaw", FLAWS)
def test_the_checker_finds_a_planted_flaw(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, flaw: str) -> None:
    FLAWS[flaw](monkeypatch)
    with pytest.raises((AssertionError, DamagedError)):
        for seed in range(200):
            play(tmp_path, seed)
