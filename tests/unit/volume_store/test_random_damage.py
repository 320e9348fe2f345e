"""Extraction from a store with random damage: it ends, and reports a problem unless its output is exact."""

from __future__ import annotations

import random
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from scheduler.volumes.store.changes import SetXattr
from scheduler.volumes.store.extraction import extract
from tests.unit.volume_store.model import commit, new_file, new_store
from tests.unit.volume_store.test_folders import described

pytestmark = pytest.mark.usefixtures("no_syncs")


def damage(path: Path, rng: random.Random) -> None:
    data = bytearray(path.read_bytes())
    place = rng.randrange(len(data))
    while not data[place]:
        place = rng.randrange(len(data))
    kind = rng.choice(("bit", "bit", "zeros", "noise", "end"))
    if kind == "bit":
        data[place] ^= 1 << rng.randrange(8)
    elif kind == "end":
        del data[place:]
    else:
        start = place - place % 512
        data[start : start + 512] = bytes(512) if kind == "zeros" else rng.randbytes(512)
    path.write_bytes(data)


@pytest.mark.parametrize("rounds", [10, pytest.param(600, marks=pytest.mark.nightly)])
def test_damage_is_never_silent(tmp_path: Path, rounds: int) -> None:
    rng = random.Random(rounds)
    with closing(new_store(tmp_path / "whole")) as store:
        for number in range(2, 32):
            commit(store, new_file(number, b"%0200d" % number, rng.randbytes(rng.randrange(1, 6000))))
            if number == 20:
                commit(store, [SetXattr(5, b"user.note", b"text")])
                store.checkpoint()
        commit(store, [])  # damage to the last frame would look like a torn write
    assert not extract(store.path, tmp_path / "expected").problems
    expected = described(tmp_path / "expected")
    for number in range(rounds):
        broken = Path(shutil.copytree(store.path, tmp_path / "broken"))
        victim = rng.choice((*[broken / "meta.db"] * 3, broken / "log", rng.choice(sorted(broken.glob("data/*/*")))))
        damage(victim, rng)
        report = extract(broken, tmp_path / "out")
        assert report.problems or described(tmp_path / "out") == expected, f"round {number}, {victim.name}"
        shutil.rmtree(broken)
        shutil.rmtree(tmp_path / "out")
