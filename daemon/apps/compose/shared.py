"""Decides which bind mounts are the real folders of a node, and on which node their services run.

A mount keeps the form in which it was deployed, as a folder, a volume or shipped files, until the user chooses another.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Sequence

from daemon.apps.compose.nodes import Node
from daemon.apps.compose.plan import Facts, FolderUse
from daemon.apps.compose.problems import Report
from daemon.apps.compose.project import Mount, MountKind, Service
from daemon.apps.compose.settings import Settings
from mesh.dataclass import dataclass
from mesh.errors import RefusedError
from scheduler.manifest.folder_spec import HostFolder
from scheduler.shares.choice import add_command, choose_node, share_of

Use = tuple[Service, Mount]


@dataclass(frozen=True, slots=True)
class _Place:
    path: str  # absolute
    node: str  # "" for any node that shares the path


class SharedMounts:
    """The mounts of a project that are folders of a node."""

    def __init__(self, facts: Facts, report: Report) -> None:
        self._facts = facts
        self._report = report
        self._uses: list[tuple[Service, Mount, _Place]] = []

    def take(self, uses: Sequence[Use], *, kept_as: str) -> bool:
        """Decide about all mounts of one path. Return whether they are settled, and so neither a volume nor shipped.

        Args:
            kept_as: How the path is deployed now, such as "the volume shop-db/data"; "" if it is new.
        """
        mount = uses[0][1]
        choice, writes = self._facts.folders.get(mount.source), not all(each.read_only for _, each in uses)
        if choice in (FolderUse.IMPORT, FolderUse.SHIP, FolderUse.EMPTY):
            return False
        before, offered = self._deployed(uses), self._offered(mount.source)
        place = before if before and self._is_same(mount.source, before) else offered
        if place and not before and choice is None:
            if mount.kind is MountKind.FILE and not writes:  # a change of a shipped file restarts its service
                return False
            if kept_as:
                cure = f"`--share-folder {mount.source}` mounts the real one instead, and copies nothing into it"
                self._report.note(mount.node.place, f"{mount.source} is shared, but stays {kept_as}; {cure}")
                return False
        if place:
            self._uses += [(service, each, place) for service, each in uses]
        elif before or choice is FolderUse.SHARE:
            self._refuse(mount, before, writes=writes)
        return bool(place or before or choice)

    def _refuse(self, mount: Mount, before: _Place | None, *, writes: bool) -> None:
        path = self._facts.host_paths.get(mount.source, mount.source)
        what = f"{path} is not shared" + (f", and {mount.target} was {before.path} of {before.node}" if before else "")
        hint = f"run `{add_command(path, writable=writes)}` on the node" if path[0] == "/" else "deploy on that node"
        self._report.refuse(mount.node.place, mount.node.key, what, f"{hint}, or mount a named volume")

    def _deployed(self, uses: Sequence[Use]) -> _Place | None:
        for service, mount in uses:
            if manifest := self._facts.apps.get(service.app):
                for folder in manifest.folders:
                    if folder.path == mount.target:
                        return _Place(folder.source, manifest.node)
        return None

    def _is_same(self, source: str, before: _Place) -> bool:
        """Check whether a mount still means its deployed folder. From another machine, only the names can tell."""
        local = self._facts.host_paths.get(source) if before.node == self._facts.node else None
        if local or source.startswith("/"):
            return before.path in (local, source)
        return source == "." or posixpath.basename(source) == posixpath.basename(before.path)

    def _offered(self, source: str) -> _Place | None:
        facts = self._facts
        if (local := facts.host_paths.get(source)) and share_of(local, facts.shares.get(facts.node) or ()):
            return _Place(local, "" if local == source else facts.node)
        is_shared = source.startswith("/") and any(share_of(source, each or ()) for each in facts.shares.values())
        return _Place(source, "") if is_shared else None

    def in_source(self) -> set[str]:
        """Return the paths of the deployed folder that are mounted where they are."""
        return {mount.source for _, mount, _ in self._uses if mount.kind is not MountKind.ELSEWHERE}

    def settings(self, service: Service, group: Collection[Service]) -> Settings:
        """Return `folders` and `node`.

        Args:
            group: The services that share a volume with this one, and so a node; it is one of them.
        """
        names = {each.name for each in group}
        if not (uses := [use for use in self._uses if use[0].name in names]):
            return {}
        origin = uses[0][1].node
        folders: dict[str, Node] = {}
        for _, mount, place in (use for use in uses if use[0] is service):
            folders[mount.target] = mount.node.made(place.path + ":ro" * mount.read_only)
        named = [node.text() for each in group if (node := each.overrides.get("node")) and node.value]
        nodes = sorted({*named} or {place.node for _, _, place in uses} - {""})
        if len(nodes) > 1:
            raise origin.refusal(f"{service.name} needs folders of both {nodes[0]} and {nodes[1]}")
        wanted = [HostFolder(mount.target, place.path, mount.read_only) for _, mount, place in uses]
        try:
            node_name = choose_node(wanted, self._facts.shares, required="".join(nodes), preferred=self._facts.node)
        except RefusedError as error:
            raise origin.refusal(error.what, error.hint.replace("`node", "the `x-freecloud` key `node")) from None
        return {"node": origin.made(node_name)} | ({"folders": origin.made(folders)} if folders else {})
