"""Finds the share that holds a path, and the node that an app with folders must run on. No I/O."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

from gossip.record import SharedFolder
from mesh.errors import RefusedError
from scheduler.manifest.folder_spec import HostFolder, any_writable, is_within
from scheduler.manifest.manifest import Manifest

NOT_SHARED = "folder.not-shared"

Shares = Mapping[str, Sequence[SharedFolder] | None]
"""By the name of each trusted node; None for one that has not been heard from."""


class _HasPath(Protocol):
    @property
    def path(self) -> str: ...


def share_of[S: _HasPath](path: str, shares: Iterable[S]) -> S | None:
    """Return the innermost share that holds a path."""
    return max((each for each in shares if is_within(path, each.path)), key=lambda each: len(each.path), default=None)


def add_command(path: str, *, writable: bool) -> str:
    return f"freecloud shares add {shlex.quote(path)}{' --writable' * writable}"


def choose_node(folders: Sequence[HostFolder], shares: Shares, *, required: str = "", preferred: str = "") -> str:
    """Return the node whose folders these are.

    Args:
        required: The node, if that is decided. Its shares are checked if they are known.
        preferred: The node to take if it is one of several that share the paths.

    Raises:
        RefusedError: No node shares them all, or several do.
    """

    def lacking(node: str) -> list[HostFolder]:
        return [each for each in folders if share_of(each.source, shares[node] or ()) is None]

    if required and required not in shares:
        hint = "set `node` to a name from `freecloud nodes list`"
        raise RefusedError(f"the mesh has no trusted node {required}", hint=hint, code=NOT_SHARED)
    if required and shares[required] is None:
        return required
    nodes = [required] if required else sorted(shares)
    able = [node for node in nodes if not lacking(node)]
    if len(able) == 1 or preferred in able:
        return preferred if preferred in able else able[0]
    if able:
        what = f"{' and '.join(able)} each share a folder {folders[0].source}"
        raise RefusedError(what, hint=f"choose one with `node: {able[0]}`", code=NOT_SHARED)
    best = min(nodes, key=lambda node: len(lacking(node)), default="")
    missing = lacking(best) if best else folders
    command = add_command(missing[0].source, writable=any_writable(missing[:1]))
    if required or len(missing) < len(folders):
        what = f"{best} does not share {missing[0].source}"
        raise RefusedError(what, hint=f"run `{command}` on {best}", code=NOT_SHARED)
    hint = f"run `{command}` on the machine that has it"
    raise RefusedError(f"no node shares {missing[0].source}", hint=hint, code=NOT_SHARED)


def node_for(manifest: Manifest, before: Manifest | None, shares: Shares, *, volumes_node: str, me: str) -> str:
    """Return the node of a release with `folders` or `node`. Only `node` moves an app that keeps one of its folders.

    Raises:
        RefusedError: There is no such node, or the app's volumes are on another.
    """
    sources = {each.source for each in manifest.folders}
    required = manifest.node
    if not required and before is not None and any(each.source in sources for each in before.folders):
        required = before.node
    node = choose_node(manifest.folders, shares, required=required, preferred=volumes_node or me)
    if volumes_node not in ("", node):
        what = f"{manifest.name} must run on {node}, but its volumes are on {volumes_node}"
        hint = f"first run `freecloud volumes move {manifest.volume_app} {node}`"
        if before is not None and before.node == volumes_node:
            hint = f"deploy it once without `folders` and `node`, and {hint.removeprefix('first ')}"
        raise RefusedError(what, hint=hint, code=NOT_SHARED)
    return node


def folder_warnings(manifest: Manifest, shares: Shares) -> list[str]:
    """Name each folder that the app's node cannot give it as the manifest asks."""
    found, node = [], manifest.node
    if (offered := shares.get(node)) is None:
        return []
    for folder in manifest.folders:
        command = add_command(folder.source, writable=not folder.read_only)
        if (share := share_of(folder.source, offered)) is None:
            found.append(f"{node} no longer shares {folder.source}, so the app waits; run `{command}` there")
        elif not share.is_present:
            found.append(f"the share {share.path} on {node} is missing, or a disk of it is not mounted")
        elif not share.writable and not folder.read_only:
            cure = f"add :ro to the mount, or run `{command}` there"
            found.append(f"{node} shares {share.path} read-only, so the app cannot write to {folder.path}; {cure}")
    return found
