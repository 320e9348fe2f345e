"""Downloads the packages of a lock, and links them into a directory. It runs in the child process."""

from __future__ import annotations

import os
import stat
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import rattler
from rattler import Channel, Config, PackageRecord, RepoDataRecord
from rattler.install import InstallerReporter
from rattler.package import BuildString

from mesh.loop.linux_calls import sync_file_system

PROGRESS_EVERY_S = 2.0
DOWNLOADS_AT_ONCE = 4
"""Each download is unpacked as it arrives, which takes memory that a small container lacks."""


class _Progress(InstallerReporter):
    """Reports how much has been downloaded. py-rattler calls it from several threads."""

    def __init__(self, total_bytes: int, report: Callable[[str], None]) -> None:
        self._total_bytes, self._report = total_bytes, report
        self._received: list[int] = []
        self._reported_at = time.monotonic()
        self._lock = threading.Lock()

    def on_download_start(self, cache_entry: int) -> int:
        with self._lock:
            self._received.append(0)
            return len(self._received) - 1

    def on_download_progress(self, download_idx: int, progress: int, total: int | None) -> None:
        with self._lock:
            self._received[download_idx] = progress
            if time.monotonic() - self._reported_at >= PROGRESS_EVERY_S:
                self._reported_at = time.monotonic()
                received = min(sum(self._received), self._total_bytes)
                self._report(f"downloaded {received / 2**20:.1f} of {self._total_bytes / 2**20:.1f} MiB")


async def install(
    channel: Channel, report: Callable[[str], None], *, files: Sequence[dict[str, Any]], scratch: str, prefix: str
) -> bool:
    """Fill `scratch`/environment with files that work once the caller has renamed it to `prefix`."""
    target, total_bytes = Path(scratch, "environment"), sum(file["size_bytes"] for file in files)
    await rattler.install(
        [_record(channel, **file) for file in files],
        target,
        cache_dir=Path(scratch, "downloads"),
        execute_link_scripts=False,
        show_progress=False,
        reporter=_Progress(total_bytes, report),  # type: ignore[abstract]  # the other callbacks do nothing
        alternative_target_prefix=prefix,
        config=Config.from_toml(f"[concurrency]\ndownloads = {DOWNLOADS_AT_ONCE}"),
    )
    _protect(target)
    sync_file_system(target)  # so that a power cut after the rename cannot leave empty files
    return True


def _record(
    channel: Channel, *, path: str, parts: Sequence[str], sha256: str, size_bytes: int, site_packages: str
) -> RepoDataRecord:
    (name, version, build), (subdir, _, file_name) = parts, path.partition("/")
    package = PackageRecord(
        name,
        version,
        BuildString(build),
        0,
        subdir,
        sha256=bytes.fromhex(sha256),
        size=size_bytes,
        python_site_packages_path=site_packages or None,
    )
    return RepoDataRecord(package, file_name, channel.base_url + path, channel.base_url)


def _protect(root: Path) -> None:
    """Make everything readable by all users and writable by none but the daemon's, and clear set-user-ID bits."""
    for path in root.glob("conda-meta/*.json"):
        path.unlink()  # they hold the mirror's URL, which may have a password
    for folder, _, names in os.walk(root):
        Path(folder).chmod(0o755)
        for path in (Path(folder, name) for name in names):
            if stat.S_ISREG(mode := path.lstat().st_mode):
                path.chmod(0o755 if mode & stat.S_IXUSR else 0o644)
