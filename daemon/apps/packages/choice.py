"""Chooses which version of a language runtime to download for a range in `versions`. Pure.

A range such as `>=3.12` rarely means "the newest": the project's pinned dependencies may have no wheels or binaries for
that. So the series that is closest to a widely supported one comes first. Go stays compatible, and gets the newest.
"""

from __future__ import annotations

from collections.abc import Iterable

from scheduler.manifest.version_ranges import Version, in_range, parse_range

TITLES = {"python": "Python", "nodejs": "Node.js", "go": "Go"}

PACKAGE_NAMES = {"go": "go-nocgo"}
"""conda-forge's `go` brings a C compiler with it, which is several times larger."""

_USUAL: dict[str, Version] = {"python": (3, 12), "nodejs": (22,)}


def candidates(language: str, wanted: str, available: Iterable[Version]) -> list[Version]:
    """Return the newest version of each series that is in the range, best first.

    If none is in the range, return the newest version of each series, nearest first.
    """
    versions = sorted(available)
    if fitting := [version for version in versions if in_range(version, wanted)]:
        usual = _USUAL.get(language, fitting[-1])
        newest = _newest_by_series(language, fitting)
        return sorted(newest, key=lambda each: (_is_short_lived(language, each), _distance(language, each, usual)))
    bounds = [bound for clauses in parse_range(wanted) for _, bound in clauses]
    newest = _newest_by_series(language, versions)
    return sorted(newest, key=lambda each: min(_distance(language, each, bound) for bound in bounds))


def _series(language: str, version: Version) -> Version:
    return (*version, 0)[: 1 if language == "nodejs" else 2]


def _newest_by_series(language: str, ascending: list[Version]) -> list[Version]:
    """Return the versions newest first, so that the newer of two equally good ones wins."""
    return sorted({_series(language, version): version for version in ascending}.values(), reverse=True)


def _is_short_lived(language: str, version: Version) -> bool:
    return language == "nodejs" and version[0] % 2 == 1 and version[0] < 27


def _distance(language: str, first: Version, second: Version) -> int:
    def position(version: Version) -> int:
        return sum(number * 1000**place for place, number in enumerate(reversed(_series(language, version))))

    return abs(position(first) - position(second))
