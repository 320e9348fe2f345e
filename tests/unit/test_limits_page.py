"""docs/limits.md is true: its settings and their defaults, its codes, its metrics and its tests."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path
from typing import get_args, get_type_hints

from daemon.config.limits import LIMITS, NodeLimits
from daemon.documents.status import RefusalKind, Status

ROOT = Path(__file__).resolve().parents[2]
LINES = (ROOT / "docs" / "limits.md").read_text().splitlines()
ROWS = [line[2:-2].split(" | ") for line in LINES if line.startswith("| ") and not line.startswith("| what |")]

OF_FILES = {"limit.disk", "limit.offers", "limit.quota", "limit.room"}
"""Room for files is told of in docs/errors.md."""


@cache
def program(without: str = "") -> str:
    packages = ("mesh", "gossip", "consensus", "scheduler", "query", "daemon")
    paths = (path for package in packages for path in (ROOT / package).rglob("*.py"))
    return "".join(path.read_text() for path in paths if path.name != without)


def test_every_setting_stands_there_with_its_default() -> None:
    told = {(setting, default) for _, default, setting, *_ in ROWS if setting != "fixed"}
    names = [name for name in LIMITS if not name.startswith(("files_", "guests_"))]
    assert told == {(f"`{name}`", f"{getattr(NodeLimits(), name):,}") for name in names}


def test_its_codes_are_those_of_the_program() -> None:
    told = {beyond.strip("`") for _, _, _, beyond, _, _ in ROWS if beyond.startswith("`")}
    assert not {code for code in told if f'"{code}"' not in program()}
    assert set(re.findall(r'"(limit\.[a-z-]+)"', program())) - told == OF_FILES | {"limit.hit"}  # that is the event


def test_its_metrics_are_in_the_status() -> None:
    fields = get_type_hints(Status)
    assert all(metric.startswith(("`", "[")) for *_, metric, _ in ROWS), "every limit has one"
    for metric in {metric.strip("`") for *_, metric, _ in ROWS if metric.startswith("`")}:
        field, _, part = metric.partition(".")
        assert field in fields
        if field == "limits_reached":
            assert f'"{part}"' in program(without="limits.py")
        elif part:
            assert part in (get_args(RefusalKind) if field == "refused" else get_type_hints(fields[field]))


def test_its_tests_exist_and_every_limit_with_an_error_has_one() -> None:
    for what, _, _, beyond, _, test in ROWS:
        if test != "none" or beyond.startswith("`"):
            path, _, name = test.strip("`").partition("::")
            assert f"def {name}(" in (ROOT / "tests" / path).read_text(), what
