"""The conda-forge environment of a build or replica, and what it adds to their commands and variables.

packages/HASH/         an environment, which every app with the same packages shares read-only
packages/.new-RANDOM/  an install in progress
packages/program-NAME/ a program that the node itself runs, such as restic
packages/.index/       the cached package index
"""

from __future__ import annotations

import json
import os
import stat
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from mesh.dataclass import dataclass

if TYPE_CHECKING:
    from scheduler.builds.output import BuildLog
    from scheduler.runtimes.messages import ReplicaPlan

SCRATCH = ".new-"
INDEX_CACHE = ".index"
PROGRAM = "program-"

Restore = Callable[[Path], Awaitable[bool]]
"""Fills a missing environment or tool directory from the node's saved builds, and returns whether it is ready now."""

PackageSource = Callable[["ReplicaPlan", Mapping[str, str], "BuildLog", Restore | None], Awaitable[str]]
"""Installs a plan's packages if necessary, and returns the name of their environment, or "" if it needs none.

Its second argument has this node's own version of each language in `versions`, or "". It raises FailedError with the
code BUILD_FAILED if the packages cannot be had.
"""

# The app's own variables win over those of the scripts, except that the scripts may extend PATH.
_ACTIVATE = """
freecloud_saved=$(export -p)
for freecloud_script in "$CONDA_PREFIX"/etc/conda/activate.d/*.sh; do
    freecloud_activate() { . "$freecloud_script"; }
    freecloud_activate </dev/null >/dev/null
done
set +eu
freecloud_path=$PATH
eval "$freecloud_saved"
PATH=$freecloud_path
exec "$@"
"""


@dataclass(frozen=True, slots=True)
class Toolchain:
    """An installed environment. The default value stands for none."""

    prefix: Path | None = None
    python: Path | None = None
    has_node: bool = False
    has_scripts: bool = False  # packages set variables on activation
    variables: tuple[tuple[str, str], ...] = ()

    @property
    def name(self) -> str:
        return self.prefix.name if self.prefix else ""

    @property
    def path(self) -> tuple[Path, ...]:
        """The directories for PATH."""
        return (self.prefix / "bin",) if self.prefix else ()

    @property
    def readable(self) -> tuple[Path, ...]:
        return (self.prefix,) if self.prefix else ()

    def activated(self, command: Sequence[str]) -> tuple[str, ...]:
        """Make a command run the packages' activation scripts first, inside its sandbox."""
        if not self.has_scripts:
            return tuple(command)
        shell = ("/bin/bash", "--norc", "-c") if os.access("/bin/bash", os.X_OK) else ("/bin/sh", "-c")
        return (*shell, _ACTIVATE, "activate", *command)


def load_toolchain(folder: Path, name: str) -> Toolchain:
    """Describe the environment of this name in the node's directory for packages. Blocks."""
    if not name:
        return Toolchain()
    prefix = folder / name
    variables = {"CONDA_PREFIX": str(prefix)}
    for path in sorted(prefix.glob("etc/conda/env_vars.d/*.json")):
        with suppress(ValueError, AttributeError):  # conda ignores a malformed file too
            variables |= {key: str(value) for key, value in json.loads(path.read_bytes()).items()}
    python = prefix / "bin" / "python"
    return Toolchain(
        prefix,
        python if python.exists() else None,
        has_node=(prefix / "bin" / "node").exists(),
        has_scripts=any(prefix.glob("etc/conda/activate.d/*.sh")),
        variables=tuple(variables.items()),
    )


def is_installed(prefix: Path) -> bool:
    """Check that an environment exists and that apps' users can read it; if so, mark it as recently used. Blocks."""
    try:
        status = prefix.stat()
    except FileNotFoundError:
        return False
    if status.st_uid != os.getuid() or not status.st_mode & stat.S_IROTH:
        return False
    os.utime(prefix)
    return True
