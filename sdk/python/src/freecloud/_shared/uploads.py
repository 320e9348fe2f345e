# Generated from cli/project/uploads.py by `make docs`. Do not edit.
"""Uploads what a release needs from this machine: the app's source, or its images."""

from __future__ import annotations

import tarfile
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple


class Packed(NamedTuple):
    """The archive of a source, ready to be read."""

    content: BinaryIO
    files: list[Path]  # that it was made from


@contextmanager
def packed_source(
    source: Path, project: Path, env_files: Sequence[Path], container: Mapping[str, Any] | None
) -> Iterator[Packed | None]:
    """Pack the source into a temporary file. Yield None for a container that needs none of it.

    Args:
        container: The manifest's keys, if the app is a container. `dockerfile` and `files` select what is packed.
    """
    if container is not None and not container.get("dockerfile") and not container.get("files"):
        yield None
        return
    if source.is_file():
        with source.open("rb") as given:
            yield Packed(given, [source.resolve()])
        return
    without = [path for path in env_files if path.is_file()]
    with tempfile.TemporaryFile() as content:
        if container is None:
            from freecloud._shared.commands_pack import pack

            pack(source, content, project, without=without)
        else:
            from freecloud._shared.commands_pack_context import pack_for_containers
            from freecloud._shared.project_context_files import STORED_AS_SECRETS

            reasons = dict.fromkeys(without, STORED_AS_SECRETS)
            if not pack_for_containers(source, content, [container], project, without=reasons):
                yield None
                return
        content.seek(0)
        with tarfile.open(fileobj=content) as archive:
            names, top = [member.name for member in archive if not member.isdir()], source.resolve()
        content.seek(0)
        yield Packed(content, [top / name for name in names])
