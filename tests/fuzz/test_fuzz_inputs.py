"""The inputs that are kept reach the parsers' branches, changes to them break nothing, and the search finds more."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from mesh.http.http1 import RequestReader, ResponseReader
from scheduler.manifest.manifest_reader import parse
from tests.fuzz import links
from tests.fuzz.corpus import branches, grow
from tests.fuzz.run import FLOOR, GROWTH_MIB_MAX, hammer, shared_out
from tests.fuzz.targets import MANIFEST, TARGETS, Target

INPUTS = 4_000
TRACED = [pytest.param(each, marks=[pytest.mark.nightly] * (each.name == "compose")) for each in TARGETS]
"""Tracing the compose loader takes several seconds."""


@pytest.mark.parametrize("target", TRACED, ids=lambda target: target.name)
def test_what_is_kept_reaches_the_parser_s_branches_and_breaks_nothing(target: Target) -> None:
    short = [each for each in branches(target) if not 0 < FLOOR * each.total <= each.taken]
    assert not short, "find new inputs: python -m tests.fuzz.run --grow 40000"


@pytest.mark.parametrize("target", TARGETS, ids=lambda target: target.name)
def test_changed_inputs_raise_nothing_take_no_time_and_leave_nothing(
    target: Target, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.fuzz.run.SLOW_S", 1.0)  # a hang, on any machine; `make soak` keeps the tight bound
    found = hammer(target, round(INPUTS * target.share), seed=1)
    assert not found.findings
    assert found.growth_mib < GROWTH_MIB_MAX


def test_a_target_has_all_its_inputs_in_one_go_and_the_seed_says_which() -> None:
    def inputs_of(seed: int) -> list[bytes]:
        seen: list[bytes] = []
        target, count, given = shared_out(500, seed)[0]
        hammer(replace(target, parse=seen.append), count, given)
        return list(dict.fromkeys(seen))

    assert tuple(target for target, _, _ in shared_out(10_000_000, 1)) == TARGETS
    assert inputs_of(1) == inputs_of(1) != inputs_of(2)


def test_the_manifest_that_changes_begin_from_is_one() -> None:
    assert parse(MANIFEST.decode()).name == "web"


def test_a_changed_token_gets_past_its_checksum() -> None:
    assert links.tokens(links.TOKENS[1].replace(b"0123", b"3210")) == replace(links.TOKEN, token_id="3210456789abcdef")


@pytest.mark.parametrize(("name", "reader"), [("requests", RequestReader), ("responses", ResponseReader)])
def test_a_quick_way_that_loses_the_end_of_a_piece_is_found(
    name: str, reader: type[RequestReader], monkeypatch: pytest.MonkeyPatch
) -> None:
    right = reader.read_whole
    monkeypatch.setattr(reader, "read_whole", lambda self, piece: right(self, piece) or right(self, piece[:-1]))
    assert hammer(next(each for each in TARGETS if each.name == name), INPUTS, seed=1).findings


def test_the_search_gets_behind_conditions_one_after_the_other() -> None:
    def parse(raw: bytes) -> None:
        if raw[:1] != b"a":
            return
        if raw[1:2] != b"b":
            return
        if raw[2:3] == b"c":
            found.append(raw)

    found: list[bytes] = []
    here = "tests/fuzz/test_fuzz_inputs.py"
    target = Target("not kept", parse, (b"xxxx",), (b"a", b"b", b"c"), {here: ""})
    assert 3 < len(grow(target, 5_000, random.Random(1))) < 9
    assert found
