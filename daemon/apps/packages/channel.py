"""A node's access to conda-forge or its mirror, through the child process."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import trio

from consensus.ledger.features.packages import FILES_MAX, LockedFile, PackageLock
from daemon.apps.packages.errors import DISABLED, UNKNOWN, UNREACHABLE
from daemon.base.children import spawn
from daemon.config.network_settings import NO_MIRROR
from mesh.errors import RefusedError, UnavailableError, UsageError
from scheduler.agent.closed_folders import remove_tree
from scheduler.builds.toolchain import INDEX_CACHE
from scheduler.manifest.manifest import Packages

PROGRAM = (sys.executable, "-P", "-m", "daemon.apps.packages.child")

RESOLVE_S = 180.0
INSTALL_S = 1800.0
SILENCE_S = 300.0
"""An install that reports no progress for this long has stalled."""

PLATFORMS = {"x86_64": "linux-64", "aarch64": "linux-aarch64", "ppc64le": "linux-ppc64le"}


def own_platform() -> str:
    """Return conda's name for this machine's architecture.

    Raises:
        UsageError: conda-forge's packages do not run here.
    """
    machine = os.uname().machine
    if machine not in PLATFORMS or not _glibc():
        lack = f"its architecture is {machine}" if machine not in PLATFORMS else "it has no GNU C library"
        raise UsageError("this node cannot run packages from conda-forge", why=lack, code=UNKNOWN)
    return PLATFORMS[machine]


def _glibc() -> str:
    """Return the version of the GNU C library; "" on a system with another one."""
    try:
        return (os.confstr("CS_GNU_LIBC_VERSION") or "").partition(" ")[2]
    except OSError, ValueError:
        return ""


class Channel:
    """Resolves and installs packages.

    Args:
        folder: The node's directory for packages.
        mirror: The node's `package_mirror` setting.
    """

    def __init__(self, folder: Path, mirror: str) -> None:
        self.folder = folder
        self._mirror = mirror
        self._resolving = 0
        self._index_lock = trio.Lock()  # held while the index is deleted

    async def resolve(self, key: str, packages: Packages, platform: str, missing: Sequence[str]) -> PackageLock:
        """Choose the newest packages that fit. See `daemon.apps.packages.resolving.resolve`."""
        self.check_enabled()
        cache = self.folder / INDEX_CACHE
        request = {"task": "resolve", "platform": platform, "cache": str(cache), "glibc": _glibc()}
        wanted = {"listed": dict(packages.listed), "versions": dict(packages.versions), "missing": missing}
        async with self._index_lock:
            self._resolving += 1
        try:
            await trio.to_thread.run_sync(self.make_folder, cache)
            result = await self._run(request | wanted, lambda text: None, RESOLVE_S)
        finally:
            self._resolving -= 1
        files = [LockedFile(path, bytes.fromhex(sha256), *rest) for path, sha256, *rest in sorted(result["files"])]
        if len(files) > FILES_MAX:
            what = f"the packages need {len(files)} packages in all"
            raise UsageError(what, why=f"the limit is {FILES_MAX}", code="limit.packages")
        return PackageLock(key, tuple(files), tuple(result["notes"]))

    async def delete_index(self) -> None:
        """Delete the node's copy of the channel's index, unless it is in use."""
        async with self._index_lock:
            if not self._resolving:
                await trio.to_thread.run_sync(remove_tree, self.folder / INDEX_CACHE)

    async def install(self, lock: PackageLock, scratch: Path, prefix: Path, report: Callable[[str], None]) -> None:
        """Fill `scratch`/environment. See `daemon.apps.packages.installing.install`."""
        files = [
            {"path": file.path, "parts": file.parts, "sha256": file.sha256.hex()}
            | {"size_bytes": file.size_bytes, "site_packages": file.site_packages}
            for file in lock.files
        ]
        request = {"task": "install", "files": files, "scratch": str(scratch), "prefix": str(prefix)}
        await self._run(request, report, INSTALL_S)

    def check_enabled(self) -> None:
        if self._mirror == NO_MIRROR:
            hint = "restart it with `--package-mirror off` to use conda-forge"
            why = "it was started with `--package-mirror none`"
            raise RefusedError("this node does not download packages", why=why, hint=hint, code=DISABLED)

    def make_folder(self, path: Path) -> None:
        """Create a private directory among the environments. Blocks."""
        self.folder.mkdir(exist_ok=True)
        self.folder.chmod(0o711)
        path.mkdir(mode=0o700, exist_ok=True)
        os.utime(path)

    async def _run(self, request: dict[str, Any], report: Callable[[str], None], limit_s: float) -> Any:
        with trio.move_on_after(limit_s), trio.move_on_after(SILENCE_S) as silence:

            def on_message(message: dict[str, Any]) -> None:
                silence.deadline = trio.current_time() + SILENCE_S
                report(message["progress"])

            async with spawn(PROGRAM, "the package installer") as child:
                await child.send(request | {"mirror": self._mirror})
                return (await child.follow(on_message))["result"]
        why = f"no progress for {SILENCE_S:g} s" if silence.cancelled_caught else f"timed out after {limit_s:g} s"
        raise UnavailableError("cannot download the packages", why=why, code=UNREACHABLE)
