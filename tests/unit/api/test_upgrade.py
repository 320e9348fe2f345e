"""What `status` and `nodes list` say about versions during an upgrade."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from cli.versions import are_mixed, mismatch_warning, upgrade_text, version_fields
from consensus.ledger.records import Member
from daemon.api.cluster.upgrade import reported_level, upgrade_document
from daemon.version import FEATURE_LEVEL, VERSION
from tests.unit.consensus.test_ledger_state import member


def node(number: int, name: str, level: int, **changes: Any) -> Member:
    return replace(member(number), name=name, feature_level=level, **{"seen_alive": True, **changes})


def state(level: int, *members: Member, hosted: tuple[Member, ...] = ()) -> Any:
    return SimpleNamespace(
        mesh=SimpleNamespace(feature_level=level),
        active_members=lambda: {each.node_id: each for each in (*members, *hosted)},
        hosted={each.node_id for each in hosted},
    )


def status(level: int, *others: tuple[str, str | None, int | None, str], upgrade: Any = None) -> Any:
    own = {"name": "a", "version": VERSION, "feature_level": level}
    sees = [
        dict(zip(("name", "version", "feature_level", "state"), each, strict=True), asleep=False) for each in others
    ]
    return {"node": own, "mesh": {"feature_level": 12}, "sees": sees, "upgrade": upgrade}


def test_a_mesh_that_agrees_has_no_upgrade_and_one_line() -> None:
    assert upgrade_document(state(21, node(1, "a", 21), node(2, "b", 21))) is None
    shown = status(FEATURE_LEVEL, ("b", VERSION, FEATURE_LEVEL, "alive"), ("c", None, FEATURE_LEVEL, "unknown"))
    assert version_fields(shown) == {"version": f"{VERSION} (level {FEATURE_LEVEL})"}
    assert mismatch_warning(shown) == ""
    rows: Any = [{"version": "0.1.0", "feature_level": 21}, {"version": None, "feature_level": None}]
    assert not are_mixed(rows)
    assert are_mixed([*rows, {"version": "0.1.0", "feature_level": 12}])


def test_an_offline_node_holds_the_level_back_and_untrusted_ones_are_only_listed() -> None:
    box, new = node(5, "box", 15, trusted=False), node(6, "new", 12, trusted=False, seen_alive=False)
    members = node(1, "a", 21), node(2, "b", 12), node(3, "c", 12), node(4, "friend", 12, trusted=False)
    mesh = state(12, *members, hosted=(box, new))
    upgrade = upgrade_document(mesh)
    assert upgrade == {
        "feature_level": 12,
        "target_level": 21,
        "waiting_for": ["b", "c"],
        "outdated": ["box", "friend"],
    }
    assert (reported_level(mesh, box), reported_level(mesh, new)) == (15, None)
    others = (
        ("b", "0.1.0", 12, "alive"),
        ("c", None, 12, "down"),
        ("box", None, 15, "away"),
        ("new", None, None, "down"),
    )
    assert version_fields(status(21, *others, upgrade=upgrade)) == {
        "versions": f"{VERSION} (level 21) on a; level 15 on box; 0.1.0 (level 12) on b, c",
        "upgrade": "the mesh is at feature level 12; to reach 21, upgrade or remove b, c (down); an older version runs "
        "on box (away), friend, but untrusted nodes do not hold the level back",
    }


def test_an_untrusted_node_sets_no_target() -> None:
    assert upgrade_document(state(21, node(1, "a", 21), node(2, "b", 99, trusted=False))) is None


def test_the_last_step_waits_for_the_leader() -> None:
    upgrade = upgrade_document(state(12, node(1, "a", 21)))
    assert upgrade is not None and "waiting for the leader to raise it to 21" in upgrade_text(upgrade, {})


@pytest.mark.parametrize(
    ("level", "advice"),
    [(FEATURE_LEVEL - 1, "restart that daemon"), (FEATURE_LEVEL + 1, "upgrade this")],
)
def test_a_daemon_of_another_version_than_the_command_is_noticed(level: int, advice: str) -> None:
    assert advice in mismatch_warning(status(level))
    assert version_fields(status(level))["version"].startswith(VERSION)
