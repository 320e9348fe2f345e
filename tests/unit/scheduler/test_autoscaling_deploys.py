"""The `autoscale` block, the `Autoscale` entry, and the number of replicas after a deploy or a rollback."""

from __future__ import annotations

from math import inf
from pathlib import Path

import pytest

from consensus.ledger.features.autoscale import (
    CHANGES_KEPT,
    PART,
    REASON_CHARACTERS_MAX,
    Autoscale,
    for_autoscale,
)
from consensus.ledger.ledger_entries import ChangeMember, Done, ForPart, RaiseFeatureLevel, RemoveApp
from consensus.ledger.ledger_state import LedgerState
from daemon.version import FEATURE_LEVEL
from mesh.errors import ManifestError, RefusedError
from scheduler.manifest.manifest import Autoscaling, decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from tests.unit.consensus.test_ledger_state import code
from tests.unit.scheduler.test_service import Setting, setting_in, source

WEB = "name: web\ncommand: python app.py\n"
IDLE = WEB + "autoscale: {min: 0, max: 5, requests: 20}\n"


def test_the_block_is_read_with_its_defaults_and_survives_encoding() -> None:
    full = parse(WEB + "autoscale: {min: 0, max: 10, requests: 20, cpu: 70%, memory: '80.5 %', cooldown: 90s}")
    assert full.autoscale == Autoscaling(0, 10, 20, 70, 80.5, 90)
    assert decode_manifest(encode_manifest(full)) == full and full.replicas == 1
    assert parse(WEB + "autoscale: {max: 3, cpu: 70%}").autoscale == Autoscaling(1, 3, 0, 70, 0, 300)


@pytest.mark.parametrize(
    "text",
    [
        "name: site\nruntime: static\nautoscale: {min: 0, max: 2, requests: 50}",
        WEB + "kind: worker\nautoscale: {max: 4, cpu: 70%, memory: 80%}",
        WEB + "exclusive: true\nautoscale: {min: 0, max: 1, requests: 20}",
    ],
)
def test_static_sites_workers_and_exclusive_apps_can_autoscale(text: str) -> None:
    assert parse(text).autoscale is not None


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("autoscale: true", "must be a mapping"),
        ("autoscale: {cpu: 70%}", "autoscale.max is missing"),
        ("autoscale: {max: 3}", "no target"),
        ("autoscale: {max: 3, request: 5}", "did you mean 'requests'"),
        ("autoscale: {max: 0, cpu: 70%}", "between 1 and 1000"),
        ("autoscale: {min: 4, max: 3, cpu: 70%}", "min is 4 and max is 3"),
        ("autoscale: {min: 0, max: 3, cpu: 70%}", "needs autoscale.requests"),
        ("autoscale: {max: 3, cpu: 70}", "write 70%"),
        ("autoscale: {max: 3, cpu: 0.7}", "percentage of resources.cpu"),
        ("autoscale: {max: 3, memory: 256Mi}", "percentage of resources.memory"),
        ("autoscale: {max: 3, memory: 120%}", "between 1% and 100%"),
        ("autoscale: {max: 3, requests: 100/s}", "at the same time"),
        ("autoscale: {max: 3, requests: 0}", "between 0.1 and 10000"),
        ("autoscale: {max: 3, requests: 5, cooldown: 300}", "write 300s"),
        ("autoscale: {max: 3, requests: 5, cooldown: 1s}", "between 2s and 24h"),
        ("replicas: 2\nautoscale: {max: 3, cpu: 70%}", "cannot be used together"),
        ("autoscale: {max: 3, cpu: 70%}\nexclusive: true", "must be 1 for an exclusive app"),
        ("autoscale: {max: 3, requests: 5}\nkind: worker", "does not apply to a worker"),
        ("autoscale: {min: 0, max: 3, cpu: 70%}\nkind: worker", "a worker cannot scale to zero"),
    ],
)
def test_a_mistake_has_its_line_and_cause(text: str, cause: str) -> None:
    with pytest.raises(ManifestError) as refused:
        parse(WEB + text)
    assert refused.value.line == 3
    assert cause in f"{refused.value} {refused.value.hint}"


async def deployed(folder: Path, text: str = IDLE) -> Setting:
    setting = await setting_in(folder)
    for node_id in setting.ledger.state.members:
        setting.ledger.script.say(ChangeMember(node_id, None, None, None, None, None, None, None, FEATURE_LEVEL))
    assert isinstance(setting.ledger.script.say(RaiseFeatureLevel(FEATURE_LEVEL)), Done)
    await setting.deploy(text)
    setting.become_stable()
    return setting


def say(setting: Setting, release: int, before: int, after: int, reason: str = "load") -> str:
    return code(setting.ledger.script.say(for_autoscale(Autoscale("web", release, before, after, reason))))


async def test_the_ledger_refuses_the_entry_below_its_level(tmp_path: Path) -> None:
    setting = await setting_in(tmp_path)
    assert say(setting, 1, 1, 2) == "upgrade-needed"


async def test_the_entry_applies_only_to_the_expected_release_and_number(tmp_path: Path) -> None:
    setting = await deployed(tmp_path)
    assert say(setting, 1, 1, 0) == "done"
    assert [say(setting, 1, 0, 1) for _ in range(3)] == ["done", "conflict", "conflict"]
    assert (say(setting, 1, 1, 1001), say(setting, 1, 1, -1), say(setting, 1, 1, 1)) == ("usage",) * 3
    assert code(setting.ledger.script.say(ForPart(PART, b"\xc1"))) == "unreadable"
    await setting.deploy(IDLE)
    assert say(setting, 1, 1, 0) == "conflict"
    assert [(each.before, each.after) for each in setting.ledger.state.autoscale.changes("web")] == [(1, 0), (0, 1)]


async def test_the_history_is_bounded_survives_a_snapshot_and_goes_with_the_app(tmp_path: Path) -> None:
    setting = await deployed(tmp_path)
    state, restored = setting.ledger.state, LedgerState()
    for count in range(1, 30):
        assert say(setting, 1, count, count + 1, "x" * 1000) == "done"
    changes = state.autoscale.changes("web")
    assert (len(changes), changes[-1].after, len(changes[-1].reason)) == (CHANGES_KEPT, 30, REASON_CHARACTERS_MAX)
    restored.restore(state.snapshot())
    assert restored.autoscale.changes("web") == changes and restored.digest() == state.digest()
    setting.ledger.script.say(RemoveApp("web"))
    assert state.autoscale.snapshot(0) == b""
    assert say(setting, 1, 30, 31) == "not-found"


@pytest.mark.parametrize(
    ("before", "text", "after", "notice"),
    [
        (4, IDLE, 4, ""),
        (0, IDLE, 1, "must show that it is healthy"),
        (4, WEB + "autoscale: {max: 2, cpu: 70%}", 2, "`autoscale.max` is 2"),
        (0, WEB + "autoscale: {min: 3, max: 5, cpu: 70%}", 3, "`autoscale.min` is 3"),
        (4, WEB, 4, "autoscaling is off"),
        (0, WEB, 1, "will run 1 replica"),
        (0, WEB + "release_command: migrate", 1, "will run 1 replica"),
        (4, WEB + "replicas: 2", 2, "will run 2 replicas"),
    ],
)
async def test_a_deploy_keeps_the_number_within_its_bounds(
    tmp_path: Path, before: int, text: str, after: int, notice: str
) -> None:
    setting = await deployed(tmp_path)
    say(setting, 1, 1, before)
    notices = (await setting.scheduler.deploy(text, source(), deadline=inf)).notices
    assert setting.ledger.state.apps["web"].replicas == after
    assert notice in notices[0] if notice else not notices


@pytest.mark.parametrize(("text", "after"), [(WEB, 1), (WEB + "replicas: 3", 3), (IDLE, 1)])
async def test_a_rollback_of_an_idle_app_runs_the_earlier_release(tmp_path: Path, text: str, after: int) -> None:
    setting = await deployed(tmp_path, text)
    await setting.deploy(IDLE)
    setting.become_stable()
    assert say(setting, 2, setting.ledger.state.apps["web"].replicas, 0) == "done"
    await setting.scheduler.rollback("web", None, deadline=inf)
    assert setting.ledger.state.apps["web"].replicas == after


async def test_manual_scaling_is_refused_with_a_hint(tmp_path: Path) -> None:
    setting = await deployed(tmp_path)
    with pytest.raises(RefusedError, match="autoscales between 0 and 5") as refused:
        await setting.scheduler.scale("web", 3, deadline=inf)
    assert refused.value.stable_code == "app.autoscaled" and "app.yaml" in refused.value.hint
    assert setting.ledger.state.apps["web"].replicas == 1
