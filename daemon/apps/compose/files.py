"""Reads a project's compose files into one tree, following `extends` and `include`."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Sequence
from dataclasses import replace

from daemon.apps.compose.dotenv import parse_dotenv
from daemon.apps.compose.interpolation import Interpolator
from daemon.apps.compose.merging import finished, merged, normalized
from daemon.apps.compose.nodes import Budget, Lookup, Node, Scope, check_keys
from daemon.apps.compose.problems import Place, Report, refusal
from daemon.apps.compose.sources import FILE_BYTES_MAX, PathKind, Source
from daemon.apps.compose.yaml_text import decode, parse_documents
from mesh.errors import UsageError

CHAIN_MAX = 16
"""Of files that include each other, and of services that extend each other."""

REMOTE = re.compile(r"[a-z][a-z0-9+]*://|git@|github\.com/")
_OUTSIDE_HINT = "move it there, or deploy a folder that contains both it and the compose file"


def path_of(node: Node) -> str:
    """Return a path relative to the source; it may be absolute or lead out of the source."""
    text = node.text().replace("\\", "/")
    if text.startswith(("/", "~")) or re.match(r"[A-Za-z]:/", text):
        return posixpath.normpath(re.sub(r"^/+", "/", text))
    return posixpath.normpath(posixpath.join(node.scope.folder, text))


def folder_of(path: str) -> str:
    return posixpath.dirname(path) or "."


class Files:
    """Checked access to the source."""

    def __init__(self, source: Source, report: Report) -> None:
        self.report = report
        self.budget = Budget()
        self.interpolator = Interpolator(report, self.budget)
        self.source = source
        self._documents: dict[str, list[Node]] = {}

    @property
    def document_paths(self) -> frozenset[str]:
        """The compose files that have been read."""
        return frozenset(self._documents)

    def kind(self, path: str) -> PathKind:
        if re.match(r"[/~]|[A-Za-z]:(/|$)|\.\.(/|$)", path):
            return PathKind.OUTSIDE
        return self.source.kind(path) if len(path) <= 1024 else PathKind.MISSING

    def existing(self, node: Node, *kinds: PathKind) -> str:
        """Return the path that a node names, which must be in the source and of one of these kinds."""
        if REMOTE.match(node.text()):
            raise node.refusal("a URL is not supported", "download it into the project")
        path = path_of(node)
        kind, shown = self.kind(path), node.shown[:200]
        if kind is PathKind.OUTSIDE:
            raise node.refusal(f"{shown} is outside the folder that is deployed", _OUTSIDE_HINT)
        if kind is PathKind.MISSING:
            raise node.refusal(f"{shown} does not exist")
        if kind not in kinds:
            raise node.refusal(f"{shown} is not a {'file' if PathKind.FILE in kinds else 'folder with content'}")
        return path

    def content(self, node: Node) -> tuple[str, bytes]:
        """Return the path and the content of the file that a node names."""
        path = self.existing(node, PathKind.FILE)
        try:
            content = self.source.read(path)
        except UsageError as error:
            raise node.refusal(f"cannot read {node.shown}: {error}") from error
        if len(content) > FILE_BYTES_MAX:
            raise node.refusal(f"{node.shown} is larger than {FILE_BYTES_MAX >> 10} KiB")
        self.budget.spend(node.place, len(content))
        return path, content

    def text(self, node: Node) -> tuple[str, str]:
        path, content = self.content(node)
        return decode(content, path), path

    def documents(self, node: Node) -> list[Node]:
        """Return the documents of a compose file, as they are written."""
        path = self.existing(node, PathKind.FILE)
        if path not in self._documents:
            documents = parse_documents(*self.text(node), self.budget)
            if not documents:
                raise refusal(Place(path, 1), "", "the file is empty")
            for document in documents:
                document.entries()
            self._documents[path] = documents
        return self._documents[path]

    def with_env_files(self, outer: Lookup, named: Sequence[Node], folder: str) -> Lookup:
        """Return a lookup that falls back on these files, or else on the folder's `.env`."""
        default = posixpath.normpath(f"{folder}/.env")
        if not named and self.kind(default) in (PathKind.FILE, PathKind.OUTSIDE):
            named = [argument(default)]
        values: dict[str, Node] = {}

        def lookup(name: str) -> str | None:
            value = outer(name)
            return values[name].text() if value is None and name in values else value

        for node in named:
            values.update(parse_dotenv(*self.text(node), lookup, self.interpolator))
        return lookup

    def tree(self, paths: Sequence[Node], scope: Scope, including: tuple[str, ...] = ()) -> Node:
        """Merge compose files, in order."""
        result: Node | None = None
        for node in paths:
            if (path := path_of(node)) in including or len(including) > CHAIN_MAX:
                raise node.refusal(f"the files include each other, or more than {CHAIN_MAX} levels deep")
            for written in self.documents(node):
                document = self._extended(self._interpolated(written, scope))
                for item in document.at("include").items():
                    document = merged(self._included(item, (*including, path)), document)
                result = document if result is None else merged(result, document)
        assert result is not None
        return finished(result, self.budget)

    def _interpolated(self, written: Node, scope: Scope) -> Node:
        document = self.interpolator.tree(written, scope)
        services = document.at("services")
        return _with_services(document, {name: normalized(node) for name, node in services.entries().items()})

    def _extended(self, document: Node) -> Node:
        services = document.at("services").entries()
        return _with_services(document, {name: self._service(node, services, 0) for name, node in services.items()})

    def _service(self, service: Node, siblings: dict[str, Node], depth: int) -> Node:
        """Merge a service into the one that it extends."""
        extends = service.get("extends") if isinstance(service.value, dict) else None
        if extends is None:
            return service
        if depth > CHAIN_MAX:
            raise extends.refusal(f"the services extend each other, or more than {CHAIN_MAX} levels deep")
        name = extends
        if not isinstance(extends.value, str):
            check_keys(extends, ("service", "file"), self.report)
            name = extends.at("service")
            if file := extends.get("file"):
                scope, siblings = Scope(folder_of(path_of(file)), file.scope.lookup), {}
                for written in self.documents(file):
                    siblings |= self._interpolated(written, scope).at("services").entries()
        if name.text() not in siblings:
            raise name.refusal(f"there is no service {name.shown[:80]}")
        base = finished(self._service(siblings[name.text()], siblings, depth + 1), self.budget)
        own = replace(service, value={key: node for key, node in service.entries().items() if key != "extends"})
        return replace(service, value=merged(base, replace(own, tag="")).value)

    def _included(self, item: Node, including: tuple[str, ...]) -> Node:
        if isinstance(item.value, str):
            item = item.made({"path": item})
        check_keys(item, ("path", "env_file", "project_directory"), self.report)
        paths, env_files = (
            [node] if isinstance(node.value, str) else node.items() for node in (item.at("path"), item.at("env_file"))
        )
        if not paths:
            raise item.refusal("`path` is missing")
        directory = item.get("project_directory")
        if directory is None:
            folder = folder_of(self.existing(paths[0], PathKind.FILE))
        else:
            folder = self.existing(directory, PathKind.FOLDER, PathKind.EMPTY_FOLDER)
        tree = self.tree(paths, Scope(folder, self.with_env_files(item.scope.lookup, env_files, folder)), including)
        return tree.made({key: node for key, node in tree.entries().items() if key not in ("name", "include")})


def argument(path: str) -> Node:
    """Return a node for a path that no compose file names."""
    return Node(path, Place(path, 1))


def _with_services(document: Node, services: dict[str, Node]) -> Node:
    return replace(document, value=document.entries() | {"services": replace(document.at("services"), value=services)})
