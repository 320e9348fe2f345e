"""Reads a service's `volumes` and `tmpfs`."""

from __future__ import annotations

import posixpath
import re

from daemon.apps.compose import keys
from daemon.apps.compose.files import Files, path_of
from daemon.apps.compose.names import folder_volume, named_volume, project_name
from daemon.apps.compose.nodes import Node
from daemon.apps.compose.problems import Ignored
from daemon.apps.compose.project import Mount, MountKind
from daemon.apps.compose.settings import size_text
from daemon.apps.compose.sources import PathKind
from daemon.apps.compose.values import bytes_of, flag_of
from scheduler.manifest.folder_spec import SYSTEM_PATH

MOUNTS_MAX = 128

_SHORT = re.compile(r"(?:(?P<source>[A-Za-z]:[/\\][^:]*(?=:/)|[^:]+):)?(?P<target>/[^:]*)(?::(?P<options>[^:/]+))?")
_PATH = re.compile(r"[./~\\]|[A-Za-z]:")
_TIME_ZONE = re.compile(r"/etc/(localtime|timezone|TZ)|/usr/share/zoneinfo(/.*)?")
_ENGINE = re.compile(r".*/((docker|podman|containerd)\.sock|pipe/docker_engine)")
_DATABASE = re.compile(r".*\.(db|sqlite3?)")
_FILE = re.compile(
    r".*\.(conf|cnf|cfg|ini|toml|ya?ml|json|xml|env|properties|txt|pem|crt|key|sh|py|js|php|sql|db|sqlite3?|log|sock)"
    r"|.*/Caddyfile"
)
_KINDS = {
    PathKind.OUTSIDE: MountKind.ELSEWHERE,
    PathKind.MISSING: MountKind.NEW_FOLDER,
    PathKind.EMPTY_FOLDER: MountKind.NEW_FOLDER,
    PathKind.FOLDER: MountKind.FOLDER,
    PathKind.FILE: MountKind.FILE,
}


def target_of(node: Node) -> str:
    if not node.text().startswith("/") or not node.text().isprintable():
        raise node.invalid("an absolute path in the container")
    return posixpath.normpath("/" + node.text().lstrip("/"))


def external_name(key: str, definition: Node) -> str | None:
    """Return the name of a volume, a network, a secret or a config if it is external."""
    external = definition.get("external")
    if external is not None and isinstance(external.value, dict):
        return external.at("name").text()
    if not flag_of(external):
        return None
    return name.text() if (name := definition.get("name")) else key


class MountReader:
    def __init__(self, name: str, top: Node, files: Files, project: str) -> None:
        self._name = name
        self._top = top
        self._files = files
        self._report = files.report
        self._project = project
        self.mounts: dict[str, Mount] = {}
        self.tmpfs: dict[str, Node] = {}

    def read(self, service: Node) -> None:
        by_target = {}
        with self._report.collecting():
            for item in service.at("volumes").items(MOUNTS_MAX):
                with self._report.collecting():
                    entry = _long_form(item) if isinstance(item.value, str) else item
                    by_target[target_of(entry.at("target"))] = entry
        for target, entry in by_target.items():
            with self._report.collecting():
                self._mount(entry, target)
        with self._report.collecting():
            for item in service.at("tmpfs").items():
                path, _, options = item.text().partition(":")
                sizes = [each.removeprefix("size=") for each in options.split(",") if re.fullmatch("size=[^%]*", each)]
                self._tmpfs(item, target_of(item.made(path)), item.made(sizes[-1]) if sizes else None)

    def _tmpfs(self, node: Node, target: str, size: Node | None) -> None:
        size_bytes = 0 if size is None else bytes_of(size)
        self.tmpfs[target] = node.made(f"{target}:{size_text(max(size_bytes, 4096))}" if size_bytes else target)

    def _mount(self, entry: Node, target: str) -> None:
        keys.MOUNT.check(entry, self._report, self._name)
        keys.MOUNT_VOLUME.check(entry.at("volume"), self._report, self._name)
        keys.MOUNT_TMPFS.check(entry.at("tmpfs"), self._report, self._name)
        kind, source, read_only = entry.at("type"), entry.get("source"), flag_of(entry.get("read_only"))
        if kind.text() == "tmpfs":
            self._tmpfs(entry, target, entry.at("tmpfs").get("size"))
        elif kind.text() == "bind":
            self._bind(entry.at("source"), target, read_only)
        elif kind.text() != "volume":
            raise kind.refusal(f"the type {kind.shown[:40]} is not supported", "use volume, bind or tmpfs")
        elif source is None or not source.text():
            self.mounts[target] = Mount(MountKind.ANONYMOUS, "", target, read_only, "", entry)
        elif device := _bound_folder(self._top.at("volumes").at(source.text())):
            self._bind(device, target, read_only or "ro" in _mount_options(self._top.at("volumes").at(source.text())))
        else:
            self.mounts[target] = self._named(source, target, read_only)

    def _named(self, source: Node, target: str, read_only: bool) -> Mount:
        definition = self._top.at("volumes").entries().get(source.text())
        if definition is None:
            hint = "add it there, or start a path with ./"
            raise source.refusal(f"{source.shown[:80]} is not defined under the top-level `volumes`", hint)
        keys.VOLUME.check(definition, self._report)
        options = definition.get(keys.EXTENSION)
        if options is not None:
            keys.VOLUME_OPTIONS.check(options, self._report)
        external, given = external_name(source.text(), definition), definition.get("name")
        name = external or (given.text() if given else "") or source.text()
        if external or given:  # Docker's own name for the volume KEY is PROJECT_KEY
            cuts = (found.start() for found in re.finditer("_", name[:200]))
            name = next((name[cut + 1 :] for cut in cuts if project_name(name[:cut]) == self._project), name)
        kind = MountKind.EXTERNAL if external else MountKind.NAMED
        return Mount(kind, name, target, read_only, named_volume(name), source, options)

    def _unsupported(self, source: Node, what: str, hint: str) -> None:
        if source.text() == "/dev/null":  # it hides a file of the image
            raise source.refusal(what, "mount an empty file of the project instead")
        self._report.unsupported(source.place, source.key.removesuffix(".source"), what, hint, item=source.text())

    def _bind(self, source: Node, target: str, read_only: bool) -> None:
        if not 0 < len(source.text()) <= 1024:
            raise source.invalid("a path of at most 1024 characters")
        path, shown = path_of(source), source.text()[:200]
        if _TIME_ZONE.fullmatch(path):
            self._report.ignored.append(Ignored(source.place, self._name, "time zone mounts"))
            return
        if _ENGINE.fullmatch(path):
            self._unsupported(source, f"Docker's socket {shown} is not supported", "the nodes do not run Docker")
            return
        if SYSTEM_PATH.fullmatch(path) or (kind := _KINDS.get(self._files.kind(path))) is None:
            self._unsupported(source, f"the system path {shown} is not supported", "a container cannot see its node")
            return
        obstacle = None
        if kind is MountKind.FILE and not read_only and _DATABASE.fullmatch(path):
            hint = "mount the folder that contains it, or add :ro"
            obstacle = f"{shown} is a database, and changes to a mounted file would be lost", hint
        elif kind is MountKind.ELSEWHERE and _FILE.fullmatch(path) and _FILE.fullmatch(target):
            hint = "move it there, or share it with `freecloud shares add`"
            obstacle = f"the file {shown} is outside the folder that is deployed", hint
        elif self._files.kind(path) is PathKind.MISSING and _FILE.fullmatch(path) and _FILE.fullmatch(target):
            raise source.refusal(f"the file {shown} does not exist", "create it")
        identity = _from_project(path, self._top.scope.folder)
        volume = "" if kind is MountKind.FILE else folder_volume(self._project, identity)
        is_missing = self._files.kind(path) is PathKind.MISSING
        mount = Mount(kind, path, target, read_only, volume, source, obstacle=obstacle, is_missing=is_missing)
        self.mounts[target] = mount


def _bound_folder(volume: Node) -> Node | None:
    """Return the path for which a named volume stands, if it has `driver_opts: {o: bind, device: PATH}`."""
    is_local = volume.at("driver").value in (None, "local")
    return volume.at("driver_opts").get("device") if is_local and _mount_options(volume) & {"bind", "rbind"} else None


def _mount_options(volume: Node) -> set[str]:
    options = volume.at("driver_opts").get("o")
    return {each.strip() for each in options.text().split(",")} if options else set()


def _from_project(path: str, folder: str) -> str:
    """Make a path relative to the project's folder, so that it is the same whichever folder is deployed."""
    if re.match(r"[/~]|[A-Za-z]:", path):
        return path
    base = "/_" * (path.count("..") + 1)
    return posixpath.relpath(f"{base}/{path}", f"{base}/{folder}")


def _long_form(item: Node) -> Node:
    found = _SHORT.fullmatch(item.text())
    if found is None:
        raise item.invalid("[SOURCE:]/TARGET[:OPTIONS]")
    source, modes = (
        found["source"] or "",
        [each for each in (found["options"] or "").split(",") if each in ("ro", "rw")],
    )
    entries = {
        "type": item.made("bind" if _PATH.match(source) else "volume"),
        "source": item.made(source),
        "target": item.made(found["target"]),
        "read_only": item.made(modes[-1:] == ["ro"]),
    }
    return item.made(entries)
