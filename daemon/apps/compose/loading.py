"""Loads a compose project. All I/O goes through the caller's `Source`.

Source: the Compose Specification, and compose-go where the specification is silent.
"""

from __future__ import annotations

import heapq
import posixpath
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType

from daemon.apps.compose import keys
from daemon.apps.compose.environment import EnvironmentReader
from daemon.apps.compose.files import Files, argument, folder_of, path_of
from daemon.apps.compose.inactive import mounted_folders, secret_files
from daemon.apps.compose.labels import check_labels
from daemon.apps.compose.mounts import MountReader
from daemon.apps.compose.names import app_name, project_name
from daemon.apps.compose.network import read_networks, read_ports
from daemon.apps.compose.nodes import Lookup, Node, Scope
from daemon.apps.compose.plan import Condition, Dependency
from daemon.apps.compose.problems import EVERY_OPTIONAL, Report, is_named, printable
from daemon.apps.compose.project import MountKind, Project, Service
from daemon.apps.compose.settings import SettingsReader
from daemon.apps.compose.sources import PathKind, Source, Variables
from daemon.apps.compose.translation import check_manifests
from daemon.apps.compose.values import flag_of
from mesh.errors import UsageError

FILE_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDE_NAMES = (
    "compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml",
)  # fmt: skip
SERVICES_MAX = 100

_PROJECT_VARIABLE = "COMPOSE_PROJECT_NAME"


def default_files(source: Source) -> tuple[str, ...]:
    """Return the folder's compose file and its override file, or nothing if it has no compose file."""
    main, override = (
        next(((name,) for name in names if source.kind(name) is PathKind.FILE), ())
        for names in (FILE_NAMES, OVERRIDE_NAMES)
    )
    return (*main, *override) if main else ()


def load(
    source: Source,
    files: Sequence[str] = (),
    variables: Variables = MappingProxyType({}),
    profiles: Collection[str] = (),
    name: str = "",
    env_files: Sequence[str] = (),
    without: Collection[str] = (),
    remembered: Callable[[str], Collection[str]] = lambda project: (),
) -> Project:
    """Load a project. Each argument that is left out has Docker Compose's default.

    Args:
        files: The compose files, relative to the source.
        env_files: The files to read in place of `.env`, relative to the source.
        without: The optional keys to leave out, as in `--without`.
        remembered: Returns those that a project's last deploy left out. It is called only if there is another one.

    Raises:
        ComposeError: With every problem that was found.
        UsageError: There is no compose file, or no usable name.
    """
    report = Report()

    def on_name(project: str) -> None:
        report.may_leave_out = lambda key: is_named(key, without) or key in remembered(project)

    with report.collecting():
        project = read_project(Files(source, report), files, variables, profiles, name, env_files, on_name)
        if report.problems:
            check_manifests(project, report)
    report.check()
    for given in without:
        if given != EVERY_OPTIONAL and not any(is_named(key, [given]) for key in project.without):
            hint = "deploy without the flag to see their names; `!reset` in an override file removes any other key"
            what = f"cannot deploy without {printable(given[:200])}"
            raise UsageError(what, why="it is not one of the project's unsupported keys", hint=hint)
    return project


def read_project(
    files: Files,
    paths: Sequence[str],
    variables: Variables,
    profiles: Collection[str],
    name: str,
    env: Sequence[str],
    on_name: Callable[[str], None] = lambda project: None,
) -> Project:
    """Load as much of a project as is valid, and record the problems in `files.report`."""
    report, outer, env_files = files.report, _checked(variables), [argument(path) for path in env]
    folder = folder_of(path_of(argument(paths[0]))) if paths else "."
    lookup = files.with_env_files(outer, env_files, folder)
    if not paths:
        listed = (lookup("COMPOSE_FILE") or "").split(lookup("COMPOSE_PATH_SEPARATOR") or ":")
        paths = [path for path in listed if path] or default_files(files.source)
        if not paths:
            raise UsageError("found no compose file", hint=f"its usual names are {', '.join(FILE_NAMES)}")
        if (folder := folder_of(path_of(argument(paths[0])))) != ".":
            lookup = files.with_env_files(lookup, env_files, folder)
    nodes = [argument(path) for path in paths]
    written = name or lookup(_PROJECT_VARIABLE) or _written_name(files, nodes, lookup, folder)
    is_named_after_folder = not written
    written = written or (files.source.name if folder == "." else posixpath.basename(folder))
    if not (project := project_name(written)):
        raise UsageError(f"cannot make a project name from '{printable(written[:80])}'", hint="choose one with --name")
    on_name(project)
    docker_name = re.sub(r"[^a-z0-9_-]", "", written.lower()).lstrip("_-")
    top = files.tree(nodes, Scope(folder, lambda key: docker_name if key == _PROJECT_VARIABLE else lookup(key)))
    keys.TOP.check(top, report)
    if extension := top.get(keys.EXTENSION):
        report.refuse(extension.place, extension.key, "it belongs in a service or a volume")
    active = _active(top, profiles or [each.strip() for each in (lookup("COMPOSE_PROFILES") or "").split(",")], report)
    services = {}
    for key, node in active.items():
        with report.collecting():
            services[key] = _service(key, node, top, active, files, project)
    check_labels(active, files)
    inactive = {key: node for key, node in top.at("services").entries().items() if key not in active}
    _note_unused_source(active, inactive, report)
    return Project(
        name=project,
        is_named_after_folder=is_named_after_folder,
        folder=folder,
        files=tuple(map(path_of, nodes)),
        documents=files.document_paths,
        secret_files=secret_files(files, top, inactive.values(), folder),
        services=_with_inherited_mounts(_ordered(services, report)),
        inactive=tuple(inactive),
        inactive_apps=frozenset(_inactive_app(project, key, node) for key, node in inactive.items()),
        inactive_folders=mounted_folders(files, top, inactive, project),
        ignored=tuple(dict.fromkeys(report.ignored)),
        notices=tuple(dict.fromkeys(report.notices)),
        without=tuple(sorted(report.left_out)),
    )


def _note_unused_source(active: Mapping[str, Node], inactive: Mapping[str, Node], report: Report) -> None:
    """Say so if profiles leave out all of the project's own code, as in a file that is made for development."""
    built = {name: node for name, node in inactive.items() if node.get("build")}
    if built and not any(node.get("build") for node in active.values()):
        flags = dict.fromkeys(f"--profile {node.at('profiles').items()[0].text()}" for node in built.values())
        text = f"none of the project's own code is deployed; for {', '.join(built)}, add `{' '.join(flags)}`"
        report.note(None, text)


def _inactive_app(project: str, service: str, node: Node) -> str:
    name = node.at(keys.EXTENSION).get("name")
    return app_name(project, service) if name is None else name.text()


def _checked(variables: Variables) -> Lookup:
    def lookup(name: str) -> str | None:
        # `${PWD}/data` means the project's folder, whose absolute path has no meaning on a node.
        value = "." if name == "PWD" else variables.get(name)
        if value is not None and re.search("[\0\ud800-\udfff]", value):
            raise UsageError(f"the value of the variable {printable(name)} is not valid text")
        return value

    return lookup


def _written_name(files: Files, paths: Sequence[Node], lookup: Lookup, folder: str) -> str:
    """Return the last `name` of the files, or "" if they have none."""
    names = [name for path in paths for document in files.documents(path) if (name := document.get("name"))]
    return files.interpolator.tree(names[-1], Scope(folder, lookup), "name").text() if names else ""


def _active(top: Node, profiles: Collection[str], report: Report) -> dict[str, Node]:
    section, active = top.at("services"), {}
    for name, node in section.entries().items():
        own = set()
        with report.collecting():
            own = {item.text() for item in node.at("profiles").items()}
        if not own or "*" in profiles or own.intersection(profiles):
            active[name] = node
    if not section.entries():
        raise section.refusal("the project has no services", "list them under the top-level key `services`")
    if not active:
        raise section.refusal("every service has a profile, and none of them is active", "choose one with --profile")
    if len(active) > SERVICES_MAX:
        raise section.refusal(f"the project has {len(active)} services, and the limit is {SERVICES_MAX}")
    return active


def _service(name: str, node: Node, top: Node, active: Collection[str], files: Files, project: str) -> Service:
    report = files.report
    if not re.fullmatch(r"[A-Za-z0-9._-]{1,200}", name):
        raise node.refusal("invalid service name", "use letters, digits and . _ -")
    keys.SERVICE.check(node, report, name)
    environment, mounts = EnvironmentReader(name, node, top, files), MountReader(name, top, files, project)
    environment.read()
    mounts.read(node)
    settings = SettingsReader(name, node, files).read() | environment.settings
    if mounts.tmpfs:
        settings["tmpfs"] = next(iter(mounts.tmpfs.values())).made(list(mounts.tmpfs.values()))
    networks = None
    with report.collecting():
        networks = read_networks(name, node, top, report)
    sources = _volume_sources(node, report)
    links, dependencies = _dependencies(name, node, top, active, sources, report)
    ports, overrides = read_ports(name, node, report), dict(node.at(keys.EXTENSION).entries())
    for key in overrides.keys() & {"project", "source"}:
        refused = overrides.pop(key)
        report.refuse(refused.place, refused.key, "this key cannot be changed")
    return Service(
        name=name,
        app=overrides["name"].text() if "name" in overrides else app_name(project, name),
        node=node,
        settings=settings,
        secrets=environment.secrets,
        mounts=(*mounts.mounts.values(), *environment.mounts),
        ports=ports,
        networks=networks.aliases if networks else {},
        named_networks=frozenset(networks.named if networks else ()),
        is_internal=networks is not None and networks.is_internal,
        volumes_from=tuple((source, is_read_only) for source, (_, is_read_only) in sources.items()),
        links=links,
        dependencies=dependencies,
        is_job=flag_of(overrides.pop("job", None)),
        overrides=overrides,
    )


def _volume_sources(service: Node, report: Report) -> dict[str, tuple[Node, bool]]:
    """Read `volumes_from`. Return each service with its item, and whether it has `:ro`."""
    found = {}
    with report.collecting():
        for item in service.at("volumes_from").items():
            if item.text().startswith("container:"):
                raise item.refusal("a container outside the project is not supported", "name a service")
            if not (parts := re.fullmatch(r"(?:service:)?([^:]+)(?::(ro|rw))?", item.text())):
                raise item.invalid("SERVICE or SERVICE:ro")
            found[parts[1]] = item, parts[2] == "ro"
    return found


def _with_inherited_mounts(services: dict[str, Service]) -> dict[str, Service]:
    """Apply `volumes_from` to services that are in order. `VolumePlan` adds the anonymous volumes, which it names."""
    for name, service in services.items():
        mounts = {each.target: each for each in service.mounts}
        for source, is_read_only in reversed(service.volumes_from):
            for each in services[source].mounts if source in services else ():
                if each.kind is not MountKind.ANONYMOUS:
                    mounts.setdefault(each.target, replace(each, read_only=each.read_only or is_read_only))
        services[name] = replace(service, mounts=tuple(mounts.values())) if service.volumes_from else service
    return services


def _dependencies(
    name: str,
    service: Node,
    top: Node,
    active: Collection[str],
    sources: Mapping[str, tuple[Node, bool]],
    report: Report,
) -> tuple[dict[str, str], tuple[Dependency, ...]]:
    """Read `links` and `depends_on`. A link and each of the `sources` of volumes is also a dependency."""
    links, needed, dependencies = {}, {name: item.made(None) for name, (item, _) in sources.items()}, []
    with report.collecting():
        for item in service.at("links").items():
            other, _, alias = item.text().partition(":")
            links[alias or other], needed[other] = other, item.made(None)
    with report.collecting():
        needed |= service.at("depends_on").entries()
    for other, node in sorted(needed.items()):
        with report.collecting():
            keys.DEPENDENCY.check(node, report, name)
            condition = node.get("condition") or node.made(Condition.STARTED.value)
            if condition.text() not in (known := [each.value for each in Condition]):
                raise condition.invalid(f"one of {', '.join(known)}")
            if other in active:
                dependencies.append(Dependency(other, Condition(condition.text())))
            elif other not in top.at("services").entries():
                raise node.refusal(f"there is no service {(node.masked or other)[:80]}")
            elif flag_of(node.get("required"), True):
                raise node.refusal(f"no profile of the service {other} is active", "add one with --profile")
    return links, tuple(dependencies)


def _ordered(services: Mapping[str, Service], report: Report) -> dict[str, Service]:
    """Sort the services after their dependencies, and otherwise by name, so that the file's order has no effect."""
    waiting = {
        name: {each.service for each in service.dependencies} & services.keys() for name, service in services.items()
    }
    ready, ordered = sorted(name for name in waiting if not waiting[name]), {}
    while ready:
        name = heapq.heappop(ready)
        ordered[name] = services[name]
        for other, needed in waiting.items():
            if name in needed:
                needed.remove(name)
                if not needed:
                    heapq.heappush(ready, other)
    if stuck := sorted(services.keys() - ordered.keys()):
        path = [stuck[0]]
        while path.count(path[-1]) == 1:
            path.append(min(waiting[path[-1]]))
        node, cycle = services[path[-1]].node.at("depends_on"), path[path.index(path[-1]) :]
        report.refuse(node.place, node.key, f"the dependencies form a cycle: {' -> '.join(cycle)}")
    return ordered | {name: services[name] for name in stuck}
