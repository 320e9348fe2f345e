"""Version ranges as app.yaml writes them, such as `3.13`, `>=3.10,<3.13` and `20|>=22`. Pure.

The syntax is a subset of conda's. A version without an operator also matches the versions that start with it, and so
does one after `!=`. In other comparisons, missing components count as 0.
"""

from __future__ import annotations

import operator
import re

Version = tuple[int, ...]
Clause = tuple[str, Version]

RANGE_CHARACTERS_MAX = 100

_CLAUSE = re.compile(r"\s*(>=|<=|==|!=|>|<|=|)\s*(\d{1,9}(?:\.\d{1,9}){0,5})(\.\*)?\s*", re.ASCII)
_COMPARISONS = {">=": operator.ge, "<=": operator.le, ">": operator.gt, "<": operator.lt, "==": operator.eq}


def parse_version(text: str) -> Version:
    """Return the numbers that a version starts with; () if it starts with none."""
    found = re.match(r"\d{1,9}(\.\d{1,9})*", text, re.ASCII)
    return tuple(map(int, found[0].split("."))) if found else ()


def parse_range(text: str) -> list[list[Clause]]:
    """Return the alternatives of a range, each as its clauses. The operator of a prefix is "".

    Raises:
        ValueError: The range is invalid.
    """
    if len(text) > RANGE_CHARACTERS_MAX:
        raise ValueError(f"it is longer than {RANGE_CHARACTERS_MAX} characters")
    return [[] if one.strip() == "*" else list(map(_clause, one.split(","))) for one in text.split("|")]


def _clause(text: str) -> Clause:
    found = _CLAUSE.fullmatch(text)
    if found is None or (found[3] and found[1] in ("<=", ">")):
        raise ValueError(f"{text.strip()!r} is not a version or a comparison")
    return "" if found[1] == "=" or (found[1] == "==" and found[3]) else found[1], parse_version(found[2])


def in_range(version: Version, text: str) -> bool:
    """Check a version against a valid range."""
    return any(all(_holds(version, *clause) for clause in clauses) for clauses in parse_range(text))


def _holds(version: Version, sign: str, bound: Version) -> bool:
    width = max(len(version), len(bound))
    version, padded = (one + (0,) * (width - len(one)) for one in (version, bound))
    if sign in ("", "!="):
        return (version[: len(bound)] == bound) == (sign == "")
    return bool(_COMPARISONS[sign](version, padded))


def conda_range(text: str) -> str:
    """Write a valid range in conda's strict syntax."""

    def clause(sign: str, bound: Version) -> str:
        return sign + ".".join(map(str, bound)) + (".*" if sign in ("", "!=") else "")

    return "|".join(",".join(clause(*one) for one in clauses) or "*" for clauses in parse_range(text))
