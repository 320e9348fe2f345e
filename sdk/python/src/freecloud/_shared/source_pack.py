# Generated from daemon/apps/source/pack.py by `make docs`. Do not edit.
"""Packing of an app's source folder into one .tar.gz. The same files give the same bytes, and so the same release."""

from __future__ import annotations

import gzip
import os
import sys
import tarfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from freecloud._shared.base_reporting import Warn
from freecloud._shared.secret_files import is_env_file
from freecloud._shared.source_source_files import TOO_MUCH, select
from freecloud.errors import UsageError

BYTES_MAX = 1024 * 1024 * 1024


def pack(
    source: Path, into: IO[bytes], project: Path | None = None, *, warn: Warn, without: Sequence[Path] = ()
) -> int:
    """Write the archive of a folder and return the number of files. Warn about each `.env` file in it.

    Args:
        project: The manifest's folder. Outside a repository, `.gitignore` files are read from there downwards.
        without: Files to leave out, because their content is stored as secrets.

    Raises:
        UsageError: The folder is missing, empty or too large, or it contains a link that cannot be followed, a
            pointer of Git LFS or an empty submodule.
    """
    if not source.is_dir():
        raise UsageError(f"source folder {source} does not exist", hint="`source:` is relative to the manifest")
    selection = select(source, project or source)
    selection.check_content()
    files = selection.files
    for secret in without:
        identity = secret.stat()
        files = [file for file in files if not os.path.samestat(file.real.stat(), identity)]
    for warning in selection.warnings:
        warn(warning)
    if not files:
        hint = "check `source:` in the manifest, and the rules in .gitignore"
        raise UsageError(f"source folder {source} has no files to deploy", hint=hint)
    for file in files:
        if is_env_file(file.path.name) or is_env_file(file.real.name):
            warn(
                f"{file.path} is included in the deploy and may contain secrets; "
                "add it to .gitignore and use `--env-file` or `freecloud secrets set` instead"
            )
    with new_archive(into) as archive:
        total = 0
        for file in files:
            total += add_file(archive, file.path.relative_to(source).as_posix(), file.real)
            if total > BYTES_MAX:
                raise UsageError(f"source folder {source} is larger than {BYTES_MAX >> 20} MiB", hint=TOO_MUCH)
    return len(files)


@contextmanager
def new_archive(into: IO[bytes]) -> Iterator[tarfile.TarFile]:
    with (
        gzip.GzipFile(fileobj=into, mode="wb", mtime=0, filename="") as packed,
        tarfile.open(fileobj=packed, mode="w", format=tarfile.PAX_FORMAT) as archive,
    ):
        yield archive


def add_file(archive: tarfile.TarFile, name: str, real: Path) -> int:
    """Add a regular file, and return its size."""
    with real.open("rb") as content:
        size = os.fstat(content.fileno()).st_size
        member = tarfile.TarInfo(name)
        member.size = size
        # Only the owner's execute bit is of the app; owner, group, times and the rest are of this machine.
        executable = bool(os.fstat(content.fileno()).st_mode & 0o100)
        if sys.platform == "win32":  # no execute bit there, so scripts are recognised by their first line
            executable = content.peek(2).startswith(b"#!")
        member.mode = 0o755 if executable else 0o644
        archive.addfile(member, content)
    return size
