"""The part of a manifest that mounts folders of a node, and the rules for their paths."""

from __future__ import annotations

import re
from collections.abc import Iterable

from mesh.dataclass import dataclass

SYSTEM_PATH = re.compile(
    r"/|/(etc|usr|var|var/lib|var/log|home)|/etc/(passwd|group|shadow|hosts|hostname|resolv\.conf|machine-id|os-release)"
    r"|/(proc|sys|dev|run(?!/media(/|$))|boot|bin|sbin|lib|lib64|var/run|var/lib/docker|var/log/journal|etc/ssl/certs"
    r"|tmp/\.X11-unix|usr/(bin|sbin|lib|lib64|src))(/.*)?"
)
"""The paths that can be neither shared nor mounted. Desktops mount removable disks under /run/media."""


@dataclass(frozen=True, slots=True)
class HostFolder:
    """One entry of the manifest's `folders`."""

    path: str  # where the app sees it: absolute in a container, and otherwise relative to the app's folder
    source: str  # absolute and normalized, on the node
    read_only: bool = False

    def __str__(self) -> str:
        return self.source + ":ro" * self.read_only


def is_within(path: str, folder: str) -> bool:
    """Check whether a normalized path is this folder, or lies below it. Every relative path lies in "."."""
    return folder == "." or f"{path}/".startswith(f"{folder.rstrip('/')}/")


def any_writable(folders: Iterable[HostFolder]) -> bool:
    return any(not each.read_only for each in folders)
