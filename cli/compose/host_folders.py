"""The part of a compose deploy that lets services use folders where they are, if the command runs on a node."""

from __future__ import annotations

import argparse
import os
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from cli.commands.shares import add_share, described
from cli.options import home_of, node_of
from daemon.apps.compose.project import BIND_KINDS, Mount
from daemon.apps.source.compose_folder import LocalProject
from daemon.client import Client
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.shares import HostShare, HostShares


class HostFolders:
    """The bind mounts of a project as paths of this machine."""

    def __init__(self, options: argparse.Namespace, client: Client, local: LocalProject) -> None:
        self._client = client
        self._mounts: list[Mount] = [
            mount for each in local.project.services.values() for mount in each.mounts if mount.kind in BIND_KINDS
        ]
        self._root = local.root
        self._shares = _own_shares(options, client) if self._mounts else None
        self.paths: dict[str, str] = {}
        """By the mount's source. Empty unless this machine is the node."""
        for source in (each.source for each in self._mounts if self._shares is not None):
            if (path := self._resolved(self._written(source))).isprintable():
                self.paths[source] = path

    def source_named(self, flag: str, name: str) -> str:
        """Return the source of the mount that a flag names, by its path from here or from the project's folder."""
        places = [os.path.normpath(base / os.path.expanduser(name)) for base in (Path.cwd(), self._root)]  # noqa: PTH111
        for place in places if name else ():
            for mount in self._mounts:
                if place in (self._written(mount.source), self.paths.get(mount.source)):
                    return mount.source
        raise UsageError(f"{flag} {name}: no service mounts this folder")

    def share(self, source: str) -> None:
        """Share a mount's folder, unless a share holds it. One of the project's own is created if it is missing."""
        if (path := self.paths.get(source)) is None or self._is_shared(path):
            return
        if Path(path).is_relative_to(self._root) and not os.path.lexists(path):
            Path(path).mkdir(parents=True)
        writes = any(not each.read_only for each in self._mounts if each.source == source)
        share = add_share(self._client, path, writable=writes)
        self._shares = [*(self._shares or ()), share]
        output.note(described(share))

    def can_share(self, source: str) -> bool:
        path = self.paths.get(source)
        return path is not None and (Path(path).is_relative_to(self._root) or os.path.lexists(path))

    def _written(self, source: str) -> str:
        return os.path.normpath(self._root / os.path.expanduser(source))  # noqa: PTH111 - `Path` raises for ~nobody

    def _is_shared(self, path: str) -> bool:
        return any(Path(path).is_relative_to(each["path"]) for each in self._shares or ())

    def _resolved(self, path: str) -> str:
        """Follow links, but none inside a share, where an app may have made them."""
        current = Path("/")
        for name in Path(path).parts[1:]:
            current = current / name if self._is_shared(str(current)) else Path(os.path.realpath(current / name))
        return str(current)


def _own_shares(options: argparse.Namespace, client: Client) -> list[HostShare] | None:
    """Return the shares of this machine, or None if it is not the node. SSH can forward another machine's socket."""
    if node_of(options) or not os.path.lexists(home_of(options) / "identity"):
        return None
    answer: HostShares = client.get("/v1/folders")
    return [each for each in answer["shares"] if each["node"] == answer["node"]]
