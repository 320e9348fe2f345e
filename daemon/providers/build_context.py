"""Packs the running copy of freecloud as a Docker build context, for a provider that builds an uploaded source.

The files come from a list, never from a walk of the folders: Git's index in a clone, and the installer's RECORD
otherwise. So a state directory or a secret that lies among them is not uploaded.
"""

from __future__ import annotations

import csv
import io
import tarfile
import time
from collections.abc import Iterable
from importlib import metadata
from pathlib import Path, PurePosixPath

from daemon.providers.source import PACKAGE_ROOT, git_output, local_clone
from mesh.errors import UsageError

PACKAGES = ("cli", "consensus", "daemon", "gossip", "mesh", "query", "scheduler", "storage")

BUILD_FILES = (
    *("Dockerfile", "docker-entrypoint.sh", "pyproject.toml", "requirements.txt", "requirements-dev.txt"),
    *("README.md", "LICENSE"),
)
"""The files at the repository's root that the Dockerfile reads."""

COPIES = "daemon/providers/image"
"""Has a link NAME.in to each of `BUILD_FILES`, which becomes a copy in the wheel."""

CONTEXT_BYTES_MAX = 64 * 1024 * 1024


def pack_context(root: Path = PACKAGE_ROOT) -> bytes:
    """Return the gzipped tar archive of the copy of freecloud whose packages are in `root`.

    Raises:
        UsageError: The files cannot be listed or read; its code is `service.no-source`.
    """
    archive, total, now = io.BytesIO(), 0, int(time.time())
    files = _files_of_clone(root) if (root / ".git").exists() else _files_of_install(root)
    with tarfile.open(fileobj=archive, mode="w:gz", compresslevel=6) as tar:
        for folder in sorted({str(parent) for name in files for parent in PurePosixPath(name).parents} - {"."}):
            entry = tarfile.TarInfo(f"./{folder}")
            entry.type, entry.mode, entry.mtime = tarfile.DIRTYPE, 0o755, now
            tar.addfile(entry)
        for name, path in sorted(files.items()):
            content = _read(path)
            if name in BUILD_FILES and content.startswith(b"../../../"):
                raise _cannot_pack("it was installed from a source whose symbolic links were lost, such as a ZIP file")
            if (total := total + len(content)) > CONTEXT_BYTES_MAX:
                raise _cannot_pack(f"its files have more than {CONTEXT_BYTES_MAX >> 20} MiB")
            entry = tarfile.TarInfo(f"./{name}")
            entry.size, entry.mtime = len(content), now  # a builder may take the same size and time for the same file
            tar.addfile(entry, io.BytesIO(content))
    return archive.getvalue()


def _files_of_clone(root: Path) -> dict[str, Path]:
    """Return the tracked files, with their uncommitted changes. A link counts only if it leads to another of them."""
    names, root = _listed(root, "--cached"), root.resolve()
    tracked = {name: root / name for name in (*names, *BUILD_FILES)}
    targets = {path for path in tracked.values() if not path.is_symlink()}
    files = {name: path for name, path in tracked.items() if path.is_file() and path.resolve() in targets}
    if missing := [name for name in BUILD_FILES if name not in files]:
        raise _cannot_pack(f"{root} has no file {missing[0]}")
    return files


def _files_of_install(root: Path) -> dict[str, Path]:
    """Return the installed files, without any untracked ones that the wheel's build picked up in a clone."""
    installs = metadata.distributions(name="freecloud", path=[str(root)])
    record = next(filter(None, (each.read_text("RECORD") for each in installs)), "")
    names = _own(row[0] for row in csv.reader(record.splitlines()) if row)
    if not names >= {f"{COPIES}/{name}.in" for name in BUILD_FILES}:
        raise _cannot_pack("it is neither a Git clone nor a complete installation of its wheel")
    if clone := local_clone(root):
        names -= _listed(clone, "--others", "--cached") - _listed(clone, "--cached")
    return {name: root / name for name in names} | {name: root / COPIES / f"{name}.in" for name in BUILD_FILES}


def _listed(clone: Path, *kinds: str) -> set[str]:
    """Return a clone's files of these kinds. They include the tracked ones, so an empty list means that Git failed."""
    if names := _own(git_output(clone, "ls-files", "-z", *kinds, "--", *PACKAGES).split("\0")):
        return names
    raise _cannot_pack(f"git cannot list the files of {clone}")


def _own(names: Iterable[str]) -> set[str]:
    """Keep the paths within the packages, without hidden files, bytecode and environment files."""
    return {
        name
        for name in names
        if name.partition("/")[0] in PACKAGES and "/." not in name and not name.endswith((".pyc", ".env"))
    }


def _read(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(CONTEXT_BYTES_MAX + 1)
    except OSError as error:
        raise _cannot_pack(f"cannot read {path}: {error.strerror}") from error


def _cannot_pack(why: str) -> UsageError:
    hint = "reinstall from a Git clone with `pipx install --force --python python3.14 .`, or pass --repo or --image"
    return UsageError("cannot upload this copy of freecloud", why=why, hint=hint, code="service.no-source")
