"""Chooses exact packages for an app's `packages` and `versions`. It runs in the child process."""

from __future__ import annotations

import difflib
import re
from collections.abc import Mapping, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any

from rattler import Channel, Gateway, GenericVirtualPackage, PackageName, RepoDataRecord, Subdir, Version, solve
from rattler.exceptions import SolverError
from rattler.package import BuildString

from daemon.apps.packages.choice import PACKAGE_NAMES, TITLES, candidates
from daemon.apps.packages.errors import UNKNOWN
from mesh.errors import UsageError
from scheduler.manifest.version_ranges import conda_range, in_range, parse_version

GLIBC = "2.28"
"""Packages are chosen for this C library if possible, so that one lock suits old and new nodes. Debian 10 has it."""

LINUX = "5.4"
ATTEMPTS_MAX = 4
SOLVE_S = 60
SERIES_NAMED = 6

OTHER_NAMES = {"node": "nodejs", "npm": "nodejs", "java": "openjdk", "jdk": "openjdk", "golang": "go"}
OTHER_NAMES |= {"python3": "python", "cargo": "rust", "postgres": "postgresql", "redis": "redis-server"}


class _Index:
    """The channel's packages for one platform."""

    def __init__(self, channel: Channel, platform: str, cache: str) -> None:
        self._channels = [channel]
        self._gateway = Gateway(cache_dir=Path(cache))
        self._platforms = [Subdir(platform), Subdir("noarch")]
        self.platform = platform

    async def versions(self, name: str) -> set[str]:
        found = await self._gateway.query(self._channels, self._platforms, [name], recursive=False)
        return {str(record.version) for records in found for record in records}

    async def similar(self, name: str) -> str:
        if name in OTHER_NAMES:
            return OTHER_NAMES[name]
        names = [each.normalized for each in await self._gateway.names(self._channels, self._platforms)]
        return next(iter(difflib.get_close_matches(name, names, n=1, cutoff=0.8)), "")

    async def solve(self, specs: Sequence[str], constraints: Sequence[str], glibc: str) -> list[RepoDataRecord]:
        system = {"__unix": "0", "__linux": LINUX, "__glibc": glibc}
        return await solve(
            self._channels,
            specs,
            gateway=self._gateway,
            platforms=self._platforms,
            virtual_packages=[
                GenericVirtualPackage(PackageName(name), Version(version), BuildString("0"))
                for name, version in system.items()
            ],
            constraints=constraints,
            add_pip_as_python_dependency=True,
            timeout=timedelta(seconds=SOLVE_S),
        )


async def resolve(
    channel: Channel,
    *,
    platform: str,
    cache: str,
    glibc: str,
    listed: Mapping[str, str],
    versions: Mapping[str, str],
    missing: Sequence[str],
) -> dict[str, Any]:
    """Return the files of a lock, and its notes.

    Args:
        glibc: The version of this node's C library, which is tried if the packages need more than `GLIBC`.
        missing: The keys of `versions` to download. The others only limit what `listed` brings with it.
    """
    index = _Index(channel, platform, cache)
    for name, wanted in listed.items():
        await _check(index, name, wanted)
    choices = {language: await _choices(index, language, versions[language]) for language in missing}
    specs = [f"{name} {conda_range(wanted)}" for name, wanted in listed.items()]
    constraints = [f"{name} {conda_range(wanted)}" for name, wanted in versions.items() if name not in missing]
    errors = []
    for attempt in range(min(ATTEMPTS_MAX, max(map(len, choices.values()), default=1))):
        chosen = {language: each[min(attempt, len(each) - 1)] for language, each in choices.items()}
        pins = [f"{PACKAGE_NAMES.get(language, language)} =={version}" for language, version in chosen.items()]
        for library in dict.fromkeys((GLIBC, max(GLIBC, glibc, key=parse_version))):
            try:
                records = await index.solve([*specs, *pins], constraints, library)
            except SolverError as error:
                errors.append(error)
            else:
                return {"files": list(map(_file, records)), "notes": _notes(chosen, versions)}
    raise errors[0]


async def _check(index: _Index, name: str, wanted: str) -> None:
    """Give a plainer error than the solver's for a package or version that does not exist."""
    available = await index.versions(name)
    if not available:
        similar = await index.similar(name)
        hint = f"did you mean {similar!r}?" if similar else "check `packages` in app.yaml"
        raise UsageError(f"conda-forge has no package {name!r} for {index.platform}", hint=hint, code=UNKNOWN)
    numbers = sorted(map(parse_version, available), reverse=True)
    if not any(in_range(version, wanted) for version in numbers):
        series = list(dict.fromkeys(".".join(map(str, version[:2])) for version in numbers))[:SERIES_NAMED]
        what = f"conda-forge has no version {wanted} of {name} for {index.platform}"
        raise UsageError(what, hint=f"its newest versions are {', '.join(series)}", code=UNKNOWN)


async def _choices(index: _Index, language: str, wanted: str) -> list[str]:
    available = await index.versions(PACKAGE_NAMES.get(language, language))
    final = {parse_version(text): text for text in available if re.fullmatch(r"[0-9]+(\.[0-9]+)*", text)}
    if not final:
        raise UsageError(f"conda-forge has no {TITLES[language]} for {index.platform}", code=UNKNOWN)
    return [final[version] for version in candidates(language, wanted, final)]


def _notes(chosen: Mapping[str, str], versions: Mapping[str, str]) -> list[str]:
    return [
        f"the app asks for {TITLES[language]} {versions[language]}, which conda-forge does not have; "
        f"using the nearest version, {version}"
        for language, version in chosen.items()
        if not in_range(parse_version(version), versions[language])
    ]


def _file(record: RepoDataRecord) -> list[object]:
    if record.sha256 is None:
        what = f"the package {record.file_name} has no SHA-256 hash, so it cannot be verified"
        raise UsageError(what, hint="choose a newer version", code=UNKNOWN)
    path = f"{record.subdir}/{record.file_name}"
    return [path, record.sha256.hex(), record.size or 0, record.python_site_packages_path or ""]
