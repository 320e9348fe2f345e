"""Keeps one build to the versions that the mesh has recorded for its packages and package managers.

Each list of dependencies has a key, which is a digest of the files that decide what it allows. An install follows the
lock of that key, and afterwards proposes what it has installed. If another node has recorded other versions meanwhile,
the build starts again.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import dropwhile

from consensus.ledger.features.packages import DependencyLock, listing_of
from mesh.dataclass import dataclass
from mesh.errors import FailedError, UnavailableError
from scheduler.builds.lock_source import LockSource, refresh_id
from scheduler.builds.output import BuildLog
from scheduler.builds.store import digest
from scheduler.runtimes.messages import BUILD_FAILED, STEP_BEGIN, ReplicaPlan

NAMED_MAX = 5
REFRESH = "to choose the versions again, run `freecloud deploy --refresh-packages`"

_ERROR_LINE = re.compile(r"\berror\b|ERR[_!]|conflict is caused by", re.IGNORECASE)
"""pip explains a conflict on standard output, which may be read before the error."""


class SupersededError(UnavailableError):
    """The mesh has recorded other versions than the build has installed, so the build must start again."""


@dataclass(frozen=True, slots=True)
class DependencyList:
    """One list of dependencies in an app's source."""

    title: str  # its file, or "build" for what the build command installs with pip
    inputs: str  # a digest of the files that decide which versions it allows
    needs_build: bool = False
    is_optional: bool = False  # the build may not need a lock, so it neither waits for one nor warns without one


def joined_versions(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Collect the versions of each package in a lock file, without the pairs that a listing cannot hold."""
    found: dict[str, set[str]] = {}
    for name, version in pairs:
        if re.fullmatch(r"[!-~]+ [!-~]+", f"{name} {version}"):
            found.setdefault(name, set()).add(version)
    return {name: ",".join(sorted(versions)) for name, versions in found.items()}


def lock_key(plan: ReplicaPlan, listed: DependencyList) -> str:
    return digest(plan.main_app or plan.app, refresh_id(plan.packages), listed.title, listed.inputs)


def proposed_lock(
    plan: ReplicaPlan, listed: DependencyList, versions: Mapping[str, str], file_name: str = "", content: bytes = b""
) -> DependencyLock:
    """Describe what a build has installed."""
    return DependencyLock(
        key=lock_key(plan, listed),
        app=plan.main_app or plan.app,
        refresh_id=refresh_id(plan.packages),
        bundles=(plan.bundle,),
        title=listed.title,
        listing=listing_of(versions),
        file_name=file_name,
        content=content,
    )


class BuildLocks:
    """The locks of one build.

    Args:
        source: Without it, nothing is locked.
    """

    def __init__(self, plan: ReplicaPlan, source: LockSource | None, log: BuildLog) -> None:
        self._plan = plan
        self._source = source
        self._log = log
        self._followed: dict[str, DependencyLock | None] = {}
        self.installed: list[DependencyLock] = []
        """The packages that the build has installed so far."""

    async def find(self, listed: DependencyList) -> DependencyLock | None:
        """Return the lock that an install of this list must follow, if there is one."""
        key = lock_key(self._plan, listed)
        if self._source is not None and key not in self._followed:
            if not listed.is_optional:
                self._followed[key] = await self._source.find(self._plan, key, needs_build=listed.needs_build)
            elif (lock := await self._source.look_up(self._plan, key)) is not None:
                self._followed[key] = lock
        return self._followed.get(key)

    async def check_reused(self, listed: DependencyList, versions: Mapping[str, str]) -> None:
        """Raise SupersededError if a finished install, or the copy of one, has other versions than the lock."""
        lock = await self.find(listed)
        if lock is not None and lock.conflicts(versions):
            raise self._superseded(listed)

    def _superseded(self, listed: DependencyList) -> SupersededError:
        self._log.note(f"{STEP_BEGIN}Starting again, because the mesh has other versions for {listed.title}")
        return SupersededError(f"another node has recorded other versions for {listed.title}")

    async def record(
        self, listed: DependencyList, versions: Mapping[str, str], file_name: str = "", content: bytes = b""
    ) -> None:
        """Propose what an install has produced, and check it against the lock.

        Raises:
            SupersededError: The install could not know the recorded versions.
            FailedError: The install has ignored them.
        """
        if self._source is None or not versions:
            return
        own = proposed_lock(self._plan, listed, versions, file_name, content)
        self.installed.append(own)
        followed = self._followed.get(own.key)
        recorded = await self._source.record(own) or followed
        if recorded is None:
            if not listed.is_optional:
                self._log.note(f"{STEP_BEGIN}Warning: {self._unrecorded(listed)}")
        elif differing := recorded.conflicts(versions):
            if followed is None or not followed.conflicts(versions):
                raise self._superseded(listed)
            names = _named(recorded, differing)
            what = f"cannot install the recorded {names}: got {differing[0]} {versions[differing[0]]}"
            raise FailedError(what, hint=REFRESH, code=BUILD_FAILED)

    def _unrecorded(self, listed: DependencyList) -> str:
        if self._source is not None and self._source.is_trusted:
            return f"the versions for {listed.title} are recorded only once every trusted node is upgraded"
        return f"no trusted node has chosen the versions for {listed.title}, so another build may get others"

    @contextmanager
    def following(self, locks: Sequence[DependencyLock | None], *, only_installs: bool = True) -> Iterator[None]:
        """Name the recorded versions in the error of a step that installs them.

        Args:
            only_installs: Otherwise, the step may well fail for a reason that has nothing to do with them.
        """
        try:
            yield
        except FailedError as error:
            if error.stable_code != BUILD_FAILED:
                raise
            for lock in filter(None, locks):
                blamed = _blamed(lock, self._log.recent)
                if blamed and only_installs:
                    what = f"cannot install the recorded {_named(lock, blamed)}: {error.what}"
                elif blamed or only_installs:
                    what = f"{error.what} (with the recorded {_named(lock, blamed or list(lock.versions))})"
                else:
                    continue
                self._log.note(f"{STEP_BEGIN}Warning: {what}; {REFRESH}")
                raise FailedError(what, hint=error.hint or REFRESH, code=BUILD_FAILED) from error
            raise


def _package(name: str) -> str:
    """Return a package's own name. That of a nested npm package starts with the packages around it."""
    return name.rpartition("node_modules/")[2]


def _named(lock: DependencyLock, names: Sequence[str]) -> str:
    versions = lock.versions
    text = ", ".join(f"{_package(name)} {versions[name]}" for name in names[:NAMED_MAX])
    if len(names) > NAMED_MAX:
        text += f" and {len(names) - NAMED_MAX} more"
    return text


def _blamed(lock: DependencyLock, output: Sequence[str]) -> list[str]:
    """List the packages that a failed step names with their recorded version, from its first error on."""
    text = "\n".join(dropwhile(lambda line: not _ERROR_LINE.search(line), output)).lower().replace("_", "-")
    blamed = []
    for name, version in lock.versions.items():
        package = _package(name).rpartition("/")[2].lower().replace("_", "-")
        if package in text and re.search(rf"(?<![\w-]){re.escape(package)}(==|[@ -]){re.escape(version)}", text):
            blamed.append(name)
    return blamed
