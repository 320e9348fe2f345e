# Generated from daemon/apps/source/uploads.py by `make docs`. Do not edit.
"""Packs an app's source, and uploads it."""

from __future__ import annotations

import tarfile
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from freecloud._shared.base_reporting import Warn


class Packed(NamedTuple):
    """The archive of a source, ready to be read."""

    content: BinaryIO
    files: list[Path]  # that it was made from


@contextmanager
def packed_source(
    source: Path, project: Path, env_files: Sequence[Path], container: Mapping[str, Any] | None, warn: Warn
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
            from freecloud._shared.source_pack import pack

            pack(source, content, project, warn=warn, without=without)
        else:
            from freecloud._shared.source_context_files import STORED_AS_SECRETS
            from freecloud._shared.source_pack_context import pack_for_containers

            reasons = dict.fromkeys(without, STORED_AS_SECRETS)
            if not pack_for_containers(source, content, [container], project, warn=warn, without=reasons):
                yield None
                return
        content.seek(0)
        with tarfile.open(fileobj=content) as archive:
            names, top = [member.name for member in archive if not member.isdir()], source.resolve()
        content.seek(0)
        yield Packed(content, [top / name for name in names])
