"""Checks the settings, defaults, codes and metrics in docs/reference/resource-limits.md, and their tests."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path
from typing import get_args, get_type_hints

from daemon.config.limits import LIMITS, NodeLimits
from daemon.documents.status import RefusalKind, Status

ROOT = Path(__file__).resolve().parents[2]
LINES = (ROOT / "docs/reference/resource-limits.md").read_text().splitlines()
ROWS = [
    [cell.strip() for cell in line.split("|")[1:-1]]
    for line in LINES
    if line.startswith("| ") and not line.startswith("| Limit |")
]

TESTS = [line.split("\t") for line in (ROOT / "tests" / "unit" / "limit_tests.tsv").read_text().splitlines()]
"""Pairs of a limit's error code (or its metric, if it has no code) and a test that reaches that limit."""

OF_FILES = {"limit.disk", "limit.offers", "limit.quota", "limit.room"}
"""Codes for storage space, which depends on disks and quotas and so has no row."""


@cache
def program(without: str = "") -> str:
    packages = ("mesh", "gossip", "consensus", "scheduler", "query", "daemon")
    paths = (path for package in packages for path in (ROOT / package).rglob("*.py"))
    return "".join(path.read_text() for path in paths if path.name != without)


def test_every_setting_stands_there_with_its_default() -> None:
    told = {(setting, default) for _, default, setting, *_ in ROWS if setting != "fixed"}
    names = [
        name for name in LIMITS if not name.startswith(("files_", "untrusted_", "alert_", "rebalance_", "remote_"))
    ]
    assert told == {(f"`{name}`", f"{getattr(NodeLimits(), name):,}") for name in names}


def test_its_codes_are_those_of_the_program() -> None:
    told = {beyond.strip("`") for _, _, _, beyond, _ in ROWS if beyond.startswith("`")}
    assert not {code for code in told if f'"{code}"' not in program()}
    assert set(re.findall(r'"(limit\.[a-z-]+)"', program())) - told == OF_FILES | {"limit.hit"}  # that is the event


def test_its_metrics_are_in_the_status() -> None:
    fields = get_type_hints(Status)
    assert "limits_hit" in fields
    assert all(metric or beyond.startswith("`") for *_, beyond, metric in ROWS), "limits_hit counts only error codes"
    for metric in {metric.strip("`") for *_, metric in ROWS if metric.startswith("`")}:
        field, _, part = metric.partition(".")
        assert field in fields
        if field == "limits_reached":
            assert f'"{part}"' in program(without="limits.py")
        elif part:
            assert part in (get_args(RefusalKind) if field == "refused" else get_type_hints(fields[field]))


def test_every_limit_has_a_test_that_exists() -> None:
    documented = {(beyond if beyond.startswith("`") else metric).strip("`") for *_, beyond, metric in ROWS}
    assert documented == {limit for limit, _ in TESTS}
    for limit, test in TESTS:
        path, _, name = test.partition("::")
        assert f"def {name}(" in (ROOT / "tests" / path).read_text(), limit
