"""Checks the path of a process app's volume, and collects a file that has replaced its link. It blocks.

The source and the app decide what is in that folder, so no link in it is followed.
"""

from __future__ import annotations

import os
import secrets
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path, PurePosixPath

from mesh.errors import FailedError
from mesh.loop.linux_calls import sync_file_system
from scheduler.agent.app_tree import UnlessGone, entry
from scheduler.agent.file_kinds import JOURNALS
from scheduler.agent.replica_files import read_mounts
from scheduler.manifest.manifest import VolumeSpec
from scheduler.runtimes.fixed_paths import is_volume_target
from scheduler.runtimes.messages import BUILD_FAILED
from scheduler.volumes.file_copies import remove, replacing, share
from scheduler.volumes.folders import MOUNT_POINT


def collect(work: Path, spec: VolumeSpec, content: Path, *, has_ended: bool) -> None:
    """Put a file that has replaced the volume's link into the volume. Restore the link if the run has ended.

    Raises:
        FailedError: Something else has replaced the link.
    """
    if not os.path.lexists(work / spec.path) or (not spec.is_file and spec.path in read_mounts(work)):
        return
    with checked_path(work, spec, content.parent, None) as place:
        if place.is_symlink():
            return
        if not spec.is_file:
            raise FailedError("the app replaced the volume's link with a folder")
        note = work.with_name(f"collected-{spec.name}")
        collected = note.read_text() if note.exists() else ""
        own, kept = _version(place), _version(content / place.name)
        if own == collected and kept not in ("", own):  # another run has replaced the volume's file since
            share(content, place.name, work, spec.path)
        else:
            if collected and kept not in ("", collected, own):
                share(content, place.name, content, f"{place.name}.conflict-{secrets.token_hex(3)}")
            _store(work, spec.path, place, content)
        note.write_text(_version(content / place.name))  # the app may have replaced its own file again
        if has_ended:
            sync_file_system(content)
            with replacing(work, spec.path) as fresh:
                fresh.symlink_to(content / place.name)
            for suffix in JOURNALS:
                remove(work, spec.path + suffix)
            note.unlink()


def is_replaced(work: Path, spec: VolumeSpec, *, is_news_needed: bool = False) -> bool:
    """Return whether `collect` has anything to do. This does not look at the volume.

    Args:
        is_news_needed: Return False for a file that is unchanged since it was collected.
    """
    if not spec.is_file and spec.path in read_mounts(work):
        return False
    with UnlessGone(), entry(work, spec.path) as place:
        note = work.with_name(f"collected-{spec.name}")
        if is_news_needed and note.exists() and note.read_text() == _version(place):
            return False
        return not stat.S_ISLNK(place.lstat().st_mode)
    return False


def _store(work: Path, path: str, place: Path, content: Path) -> None:
    for suffix in (*JOURNALS, ""):
        own, kept = Path(f"{place}{suffix}"), content / f"{place.name}{suffix}"
        if not _version(own):
            kept.unlink(missing_ok=True)
        elif not (_version(kept) and os.path.samestat(own.lstat(), kept.lstat())):
            share(work, path + suffix, content, kept.name)


def _version(path: Path) -> str:
    """Identify a file's content by its size and time; "" if there is no such file."""
    try:
        status = path.lstat()
    except FileNotFoundError:
        return ""
    return f"{status.st_size} {status.st_mtime_ns}"


def remove_link(work: Path, path: str, volumes: Path) -> None:
    """Remove the link at this path, if it leads to a volume."""
    with UnlessGone(), entry(work, path) as place:
        if place.is_symlink() and is_volume_link(place, volumes):
            place.unlink()


def is_volume_link(link: Path, volumes: Path) -> bool:
    """Return whether a link leads to a volume, given the parent of a plain folder or of one in the store."""
    target = link.readlink()
    if volumes.name == MOUNT_POINT:
        volumes = volumes.parent
    return target.is_relative_to(volumes) or is_volume_target(target)


def give_volume(content: Path, owner: int | None) -> None:
    """Give a volume to the app's user, which changes with the sandbox level. The folder itself is changed last."""
    wanted = os.getuid() if owner is None else owner
    if content.lstat().st_uid != wanted:
        for folder, folders, files in os.walk(content):
            for name in (*folders, *files):
                os.chown(Path(folder) / name, wanted, wanted, follow_symlinks=False)
        os.chown(content, wanted, wanted, follow_symlinks=False)


@contextmanager
def checked_path(work: Path, spec: VolumeSpec, volumes: Path, owner: int | None) -> Iterator[Path]:
    """Yield the volume's path in `work`, after creating its parents. It leads through a descriptor of the last one.

    Raises:
        FailedError: The path leads through a link, or the source has the wrong kind of file there.
    """
    path = PurePosixPath(spec.path)
    with ExitStack() as descriptors:

        def opened(folder: Path) -> Path:
            descriptor = os.open(folder, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
            descriptors.callback(os.close, descriptor)
            return Path(f"/proc/self/fd/{descriptor}")

        folder = opened(work)
        for parent in reversed(path.parents[:-1]):
            place = folder / parent.name
            if place.is_symlink():
                raise _unusable(spec, f"{parent} is a symbolic link", "remove the link, or change the path")
            if place.exists() and not place.is_dir():
                raise _unusable(spec, f"{parent} is not a folder", "")
            is_new = not place.exists()
            place.mkdir(exist_ok=True)
            folder = opened(place)
            if is_new and owner is not None:
                os.chown(folder, owner, owner)
        place = folder / path.name
        if place.is_symlink():
            if not is_volume_link(place, volumes):
                raise _unusable(spec, f"{path} is a symbolic link", "remove the link, or change the path")
        elif place.exists() and spec.is_file and not place.is_file():
            raise _unusable(spec, f"{path} is not a file", "use `path` for a folder")
        elif place.exists() and not spec.is_file and not place.is_dir():
            raise _unusable(spec, f"{path} is not a folder", "use `file` for a file")
        yield place


def _unusable(spec: VolumeSpec, why: str, hint: str) -> FailedError:
    return FailedError(f"cannot attach volume {spec.name}", why=why, hint=hint, code=BUILD_FAILED)
