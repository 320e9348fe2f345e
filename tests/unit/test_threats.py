"""The threat model's table is true: each attack has its line, and each test that it names exists."""

from __future__ import annotations

import ast
import re
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs/design/threat-model.md").read_text()
ATTACKS = range(1, 56)

ROWS = re.findall(r"^\| (\d+) \| .+ \| (.+) \|$", PAGE, re.MULTILINE)


@cache
def named_in(path: str) -> frozenset[str]:
    file = ROOT / "tests" / path
    if not file.exists():
        return frozenset()
    found = ast.parse(file.read_text()).body
    return frozenset(each.name for each in found if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef))


def test_every_test_that_proves_a_defence_exists() -> None:
    named = [name for _, tests in ROWS for name in re.findall(r"`(.+?)`", tests)]
    missing = [name for name in named if name.partition("::")[2] not in named_in(name.partition("::")[0])]
    assert not missing
    assert all(re.search(r"`[\w/]+\.py::test_\w+`", tests) for _, tests in ROWS)


def test_every_attack_has_a_row() -> None:
    assert sorted(int(number) for number, _ in ROWS) == list(ATTACKS)
