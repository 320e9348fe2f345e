"""Gives a replica the directory with its packages, and installs that first if this node lacks it.

An environment is named by a hash of its files, so apps with the same packages share it. It is filled under another name
and then renamed, so it is either complete or absent. `scheduler.builds.store` deletes the unused ones.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from weakref import WeakValueDictionary

import trio

from consensus.ledger.features.packages import PackageLock, is_valid
from daemon.apps.packages.channel import Channel, own_platform
from daemon.apps.packages.choice import PACKAGE_NAMES, TITLES
from daemon.apps.packages.errors import CANNOT_BE_HAD, DISABLED
from mesh.errors import FailedError, FreecloudError, ProtocolError
from scheduler.agent.closed_folders import remove_tree
from scheduler.builds.output import BuildLog
from scheduler.builds.store import digest
from scheduler.builds.toolchain import PROGRAM, SCRATCH, Restore, is_installed
from scheduler.manifest.version_ranges import in_range, parse_version
from scheduler.runtimes.messages import BUILD_FAILED, STEP_BEGIN, STEP_END, ReplicaPlan

INSTALLS_AT_ONCE = 2

FindLock = Callable[[ReplicaPlan, str, tuple[str, ...]], Awaitable[PackageLock]]


class Environments:
    """The conda-forge environments of one node.

    Args:
        find_lock: Returns a plan's lock for a platform and the languages that the node lacks.
    """

    def __init__(self, channel: Channel, find_lock: FindLock) -> None:
        self._channel = channel
        self._find_lock = find_lock
        self._slots = trio.Semaphore(INSTALLS_AT_ONCE)
        self._installing: WeakValueDictionary[str, trio.Lock] = WeakValueDictionary()

    async def provide(
        self, plan: ReplicaPlan, own: Mapping[str, str], log: BuildLog, restore: Restore | None = None
    ) -> str:
        """See `scheduler.builds.toolchain.PackageSource`."""
        versions = dict(plan.packages.versions)
        missing = tuple(
            name for name in versions if not own[name] or not in_range(parse_version(own[name]), versions[name])
        )
        if fitting := [f"{TITLES[name]} {own[name]}" for name in versions if name not in missing]:
            log.note(f"{STEP_BEGIN}Using this node's {' and '.join(fitting)}")
        if not missing and not plan.packages.listed:
            return ""
        lock = None
        try:
            lock = await self._find_lock(plan, own_platform(), missing)
            return await self._environment(lock, [*dict(plan.packages.listed), *missing], log, restore)
        except FreecloudError as error:
            code = error.stable_code
            # A failed download is repeated later, so that the replicas of a release do not end up on two versions.
            if (code in CANNOT_BE_HAD and lock is None) or code == DISABLED:
                if not plan.packages.listed and all(own[name] for name in missing):
                    for name in missing:
                        wanted, used = (f"{TITLES[name]} {each[name]}" for each in (versions, own))
                        lack = f"the app asks for {wanted}, which is not available ({error.what})"
                        log.note(f"{STEP_BEGIN}Warning: {lack}; using this node's own {used}")
                    return ""
            elif not (code.startswith(("packages.", "limit.packages")) or isinstance(error, FailedError)):
                raise  # the mesh is at fault, as when it has no quorum
            raise FailedError(error.what, why=error.why, hint=error.hint, code=BUILD_FAILED) from error

    async def _environment(self, lock: PackageLock, names: list[str], log: BuildLog, restore: Restore | None) -> str:
        if not is_valid(lock):
            raise ProtocolError("invalid package lock")
        # Packages contain their absolute path, so a state directory that has moved needs new environments.
        name = digest(str(self._channel.folder), [file.sha256.hex() for file in lock.files])
        prefix, locked = self._channel.folder / name, dict(file.parts[:2] for file in lock.files)
        title = ", ".join(f"{each} {locked.get(each) or locked[PACKAGE_NAMES[each]]}" for each in names)
        for note in lock.notes:
            log.note(f"{STEP_BEGIN}Warning: {note}")
        async with self._installing.setdefault(name, trio.Lock()):
            if await trio.to_thread.run_sync(is_installed, prefix) or (restore is not None and await restore(prefix)):
                log.note(f"{STEP_BEGIN}Using {title} from conda-forge")
                return name
            self._channel.check_enabled()
            size = sum(file.size_bytes for file in lock.files) / 2**20
            log.note(f"{STEP_BEGIN}Installing {title} from conda-forge ({len(lock.files)} in all, {size:.1f} MiB)")
            started = trio.current_time()
            try:
                async with self._slots:
                    await install_environment(self._channel, lock, prefix, log.note)
            except BaseException as error:
                log.note(STEP_END + (str(error) if isinstance(error, FreecloudError) else "packages were interrupted"))
                raise
            log.note(f"{STEP_END}packages installed in {trio.current_time() - started:.1f} s")
        return name


async def install_environment(channel: Channel, lock: PackageLock, prefix: Path, report: Callable[[str], None]) -> None:
    """Install a lock's packages under another name, and then rename that directory to `prefix`."""
    scratch = prefix.with_name(
        (prefix.name if prefix.name.startswith(PROGRAM) else "") + SCRATCH + secrets.token_hex(8)
    )
    try:
        await trio.to_thread.run_sync(channel.make_folder, scratch)
        await channel.install(lock, scratch, prefix, report)
        await trio.to_thread.run_sync(_publish, scratch, prefix)
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(remove_tree, scratch)


def _publish(scratch: Path, prefix: Path) -> None:
    if prefix.exists():  # apps cannot read it, as after `chmod -R go-rw`
        prefix.chmod(0o700)
        prefix.rename(scratch / "replaced")
    (scratch / "environment").rename(prefix)
    os.utime(prefix)
