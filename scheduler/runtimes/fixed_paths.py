"""The paths at which a process app sees its files, if the sandbox has a mount namespace.

They are the same in every replica and on every node, so the app may store them.

    /app                the app's folder
    /app-bin            the programs that the node provides, such as `python`
    /app-volumes/NAME   the folder that holds the file of a `file` volume
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from mesh.dataclass import dataclass

USUAL, SPARE = Path("/app"), Path("/freecloud-app")


@dataclass(frozen=True, slots=True)
class FixedPaths:
    work: Path = USUAL

    @property
    def programs(self) -> Path:
        return Path(f"{self.work}-bin")

    @property
    def volumes(self) -> Path:
        return Path(f"{self.work}-volumes")


def choose_paths(needed: Iterable[Path]) -> FixedPaths:
    """Return the usual paths, unless they would hide one of the machine's paths that apps need."""
    usual = FixedPaths()
    taken = (usual.work, usual.programs, usual.volumes)
    for path in needed:
        if any(path.is_relative_to(each) or path.resolve().is_relative_to(each) for each in taken):
            return FixedPaths(SPARE)
    return usual


def is_volume_target(path: Path) -> bool:
    """Return whether a link's target lies where some sandbox shows `file` volumes."""
    return any(path.is_relative_to(FixedPaths(work).volumes) for work in (USUAL, SPARE))
