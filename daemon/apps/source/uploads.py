"""Packs an app's source, and uploads it."""

from __future__ import annotations

import tarfile
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple

from daemon.base.reporting import Warn
from daemon.client import Client

if TYPE_CHECKING:
    from daemon.documents.apps import Bundle


class Uploaded(NamedTuple):
    """A source that the node has stored."""

    bundle: str
    files: list[Path]  # that it was made from


class Packed(NamedTuple):
    """The archive of a source, ready to be read."""

    content: BinaryIO
    files: list[Path]  # that it was made from


def upload_source(
    client: Client,
    source: Path,
    project: Path,
    env_files: Sequence[Path],
    container: Mapping[str, Any] | None,
    warn: Warn,
) -> Uploaded | None:
    """Pack and send the source. Return None for a container that needs none of it."""
    with packed_source(source, project, env_files, container, warn) as packed:
        if packed is None:
            return None
        bundle: Bundle = client.send_file("POST", "/v1/bundles", packed.content)
    return Uploaded(bundle["bundle"], packed.files)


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
            from daemon.apps.source.pack import pack

            pack(source, content, project, warn=warn, without=without)
        else:
            from daemon.apps.source.context_files import STORED_AS_SECRETS
            from daemon.apps.source.pack_context import pack_for_containers

            reasons = dict.fromkeys(without, STORED_AS_SECRETS)
            if not pack_for_containers(source, content, [container], project, warn=warn, without=reasons):
                yield None
                return
        content.seek(0)
        with tarfile.open(fileobj=content) as archive:
            names, top = [member.name for member in archive if not member.isdir()], source.resolve()
        content.seek(0)
        yield Packed(content, [top / name for name in names])
