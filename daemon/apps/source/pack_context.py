"""Packing of the build contexts and `files` of container apps into one .tar.gz."""

from __future__ import annotations

import io
import posixpath
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Any

from daemon.apps.images.building_context import ATTRIBUTES, encode_attributes
from daemon.apps.source.context_files import TOO_MUCH, ContainerFiles
from daemon.apps.source.missing_content import check_content
from daemon.apps.source.pack import BYTES_MAX, add_file, new_archive
from daemon.base.reporting import Warn
from mesh.errors import UsageError


def pack_for_containers(
    source: Path,
    into: IO[bytes],
    manifests: Sequence[Mapping[str, Any]],
    project: Path | None = None,
    *,
    warn: Warn,
    without: Mapping[Path, str] | None = None,
) -> int:
    """Write the archive for the manifests that share a source folder, and return the number of its entries.

    Nothing is written if the manifests need no source.

    Args:
        manifests: As parsed from YAML. Only `dockerfile` and `files` are read.
        project: The manifest's folder. Outside a repository, `.gitignore` files are read from there downwards.
        without: Files and folders to leave out, each with the reason that a warning gives, or "" for no warning.

    Raises:
        UsageError: A named path is missing or unreadable, a Dockerfile is not valid, or the files are too large.
    """
    files = ContainerFiles(source, project or source, without or {})
    try:
        for manifest in manifests:
            files.add_manifest(manifest)
        check_content(((source / name, real or source / name) for name, real in files.entries.items()), ".dockerignore")
        for warning in dict.fromkeys(files.warnings):
            warn(warning)
        if files.entries:
            with new_archive(into) as archive:
                _write(archive, source, files)
    except PermissionError as error:
        raise UsageError(f"cannot read {error.filename}", why=error.strerror or "", hint=TOO_MUCH) from error
    return len(files.entries)


def _write(archive: tarfile.TarFile, source: Path, files: ContainerFiles) -> None:
    total = 0
    for name, real in sorted(files.entries.items()):
        if real is None:
            member = tarfile.TarInfo(name)
            member.type, member.mode = tarfile.DIRTYPE, 0o755
            archive.addfile(member)
        elif (total := total + add_file(archive, name, real)) > BYTES_MAX:
            raise UsageError(f"the deploy of {source} is larger than {BYTES_MAX >> 20} MiB", hint=TOO_MUCH)
    for context, attributes in sorted(files.contexts.items()):
        if attributes.links or attributes.modes:
            content = encode_attributes(attributes.links, attributes.modes)
            member = tarfile.TarInfo(posixpath.normpath(f"{context}/{ATTRIBUTES}"))
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
