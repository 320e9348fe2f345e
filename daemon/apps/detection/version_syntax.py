"""Translation of the ways in which projects write versions into the ranges of app.yaml.

Each function raises ValueError for a text that it cannot translate.

Source: PEP 440, Poetry's dependency specification, and the range grammar of npm's semver package.
"""

from __future__ import annotations

import re
from itertools import islice, product

from scheduler.manifest.version_ranges import RANGE_CHARACTERS_MAX, Version, in_range, parse_range, parse_version

NODE_LTS = {"argon": 4, "boron": 6, "carbon": 8, "dubnium": 10, "erbium": 12, "fermium": 14, "gallium": 16}
NODE_LTS |= {"hydrogen": 18, "iron": 20, "jod": 22, "krypton": 24}
ALTERNATIVES_MAX = 10
ANY = ("*", "x", "latest", "stable", "current", "node", "system", "default")

_COMPARISON = re.compile(
    r"[\s,]*(===?|~=|~>|!=|>=|<=|[<>=^~]|)\s*v?(\d{1,9}(?:\.\d{1,9}){0,2})((?:\.[x*])*)"
    r"(?:(?:[-+]|\.?(?:a|b|rc|dev|post))[\w.+-]*)?(?=[\s,<>]|$)[\s,]*",
    re.ASCII,
)


def python_pin(text: str) -> str:
    """Translate the version of a file such as .python-version. Any patch release of it will do."""
    pin = re.fullmatch(
        r"(?:c?python[-@ ]?|v)?(\d(?:\.\d{1,2})?)(?:\.[\dx*]+)?(?:(?:a|b|rc)\d+|t)?(?:[-/].*)?", text.lower()
    )
    return pin[1] if pin else python_range(text)


def python_range(text: str) -> str:
    """Translate a PEP 440 specifier or a Poetry constraint."""
    return _translated(text, is_semver=False)


def node_range(text: str) -> str:
    """Translate a semver range, or an alias of nvm. An exact version also allows later ones of its major version."""
    text = text.strip().lower()
    if text in ("lts", "lts/*", "lts/latest", "--lts"):
        return "|".join(map(str, sorted(NODE_LTS.values())[-2:]))
    if major := NODE_LTS.get(re.sub(r"^lts[/-]", "", text)):
        return str(major)
    return _translated(f"^{text.lstrip('= ')}" if is_exact(text) else text, is_semver=True)


def is_exact(text: str) -> bool:
    """Return whether a semver range names one minor or patch version, which `node_range` widens."""
    return re.fullmatch(r"=? *v?\d+\.\d+(\.\d+)?", text.lower()) is not None


def go_range(text: str) -> str:
    """Translate a Go version, which is a minimum because later releases build the same code."""
    found = re.fullmatch(r"(?:go)?(1\.\d{1,3}(?:\.\d{1,3})?)(?:\.x|(?:rc|beta)\d+|-.*)?", text)
    if found is None:
        raise ValueError(text)
    return f">={found[1]}"


def overlaps(one: str, other: str) -> bool:
    """Return whether some version lies in both ranges."""
    return any(in_range(version, one) and in_range(version, other) for version in _samples(one, other))


def intersection(one: str, other: str) -> str:
    """Return the versions that lie in both of two overlapping ranges, or as many as a range has room for."""
    samples, parts = _samples(one, other), []

    def members(clauses: list[str]) -> list[bool]:
        return [all(in_range(version, clause) for clause in clauses) for version in samples]

    pairs = (pair for pair in product(other.split("|"), one.split("|")) if overlaps(*pair))
    for pair in islice(pairs, ALTERNATIVES_MAX):
        clauses = list(dict.fromkeys(",".join(pair).split(",")))
        wanted = members(clauses)
        for clause in list(clauses):
            if members(rest := [kept for kept in clauses if kept != clause]) == wanted:
                clauses = rest
        parts.append(",".join(clauses) or "*")
    while len("|".join(dict.fromkeys(parts))) > RANGE_CHARACTERS_MAX:
        parts.pop(0)
    return "|".join(dict.fromkeys(parts)) or other


def _samples(*ranges: str) -> list[Version]:
    """Return the versions at and just above each bound. Ranges that differ do so in one of them."""
    bounds = {bound for text in ranges for clauses in parse_range(text) for _, bound in clauses}
    return [(0,), *bounds, *((*bound, 0, 0, 1) for bound in bounds), *map(_next, bounds)]


def at_least(text: str, floor: str) -> str:
    """Remove the versions below `floor` from a range, unless that leaves none."""
    kept = []
    for part in text.split("|"):
        if not overlaps(part, f"<{floor}"):
            kept.append(part)
        elif overlaps(part, f">={floor}"):
            others = [clause for clause in part.split(",") if clause != "*" and not clause.startswith(">")]
            kept.append(",".join([f">={floor}", *others]))
    narrowed = "|".join(kept)
    return narrowed if 0 < len(narrowed) <= RANGE_CHARACTERS_MAX else text


def _translated(text: str, *, is_semver: bool) -> str:
    if len(text) > 2 * RANGE_CHARACTERS_MAX:
        raise ValueError(text)
    alternatives = []
    for part in re.split(r"\|\|?", text.strip().lower()):
        if part.strip() in ANY:
            return "*"
        rest = re.sub(r"^\s*(\S+)\s+-\s+(\S+)\s*$", r">=\1 <=\2", part)
        clauses = []
        while found := _COMPARISON.match(rest):
            clauses.append(_clause(found[1], parse_version(found[2]), bool(found[3]), is_semver))
            rest = rest[found.end() :]
        if rest or not clauses:
            raise ValueError(text)
        alternatives.append(",".join(clauses))
    result = "|".join(alternatives)
    if not overlaps(result, "*"):
        raise ValueError(text)
    return result


def _clause(sign: str, version: Version, has_wildcard: bool, is_semver: bool) -> str:
    text = _text(version)
    is_partial = len(version) < 3 and (is_semver or has_wildcard)
    if sign in ("^", "~", "~>", "~="):
        fixed = version[:-1] or version if sign == "~=" else version[: 1 if sign == "^" and version[0] else 2]
        return text if fixed == version else f">={text},<{_text(_next(fixed))}"
    if sign in (">", "<=") and is_partial:
        return f"{'>=' if sign == '>' else '<'}{_text(_next(version))}"
    if sign == "<=" and len(version) < 3:  # people who write <=3.12 mean to include 3.12.1
        return f"<{_text(_next(version))}"
    return text if sign.startswith("=") else sign + text


def _next(version: Version) -> Version:
    return (*version[:-1], version[-1] + 1)


def _text(version: Version) -> str:
    return ".".join(map(str, version))
