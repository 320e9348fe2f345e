"""Translates a loaded compose project into one manifest for each service. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace

from daemon.apps.compose.keys import EXTENSION
from daemon.apps.compose.network import host_names, note_udp_servers, port_settings
from daemon.apps.compose.nodes import Node
from daemon.apps.compose.plan import Condition, Facts, PlannedApp, Translation
from daemon.apps.compose.problems import Report
from daemon.apps.compose.project import Project, Service
from daemon.apps.compose.settings import Settings
from daemon.apps.compose.shared_networks import SharedNetworks
from daemon.apps.compose.volumes import VolumePlan, parents, project_of
from daemon.apps.compose.writing import (
    manifest_lines,
    may_hold_secret,
    passwords_in,
    shown_text,
    text_of,
)
from mesh.errors import ManifestError
from mesh.port_keys import show_port
from scheduler.images.config import ImageConfig
from scheduler.manifest.manifest import AppKind, Manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.masking import HIDDEN, is_secret_name
from scheduler.manifest.published import published

_FIRST_KEYS = ("name", "project", "image", "dockerfile", "kind", "replicas", "entrypoint", "command", "release_command")
_QUOTED = re.compile(r"""(?<!\w)(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")""")
_NOT_FOR_JOBS = ("command", "health", "replicas", "restart")


def translate(project: Project, facts: Facts) -> Translation:
    """Return the apps of a project.

    Raises:
        ComposeError: With every problem that was found.
    """
    report = Report()
    translation = _Translator(project, facts, report).translate()
    report.check()
    return translation


def check_manifests(project: Project, report: Report) -> None:
    """Add the problems that translating would find to those of a project that has not loaded completely."""
    found, known = Report(), {problem.place for problem in report.problems}
    _Translator(project, Facts(), found).translate()
    report.problems += [problem for problem in found.problems if problem.place not in known]


class _Translator:
    def __init__(self, project: Project, facts: Facts, report: Report) -> None:
        dependencies = [each for service in project.services.values() for each in service.dependencies]
        awaited = {each.service for each in dependencies if each.condition is Condition.COMPLETED}
        services = {
            name: replace(each, is_job=each.is_job or name in awaited) for name, each in project.services.items()
        }
        self._project = replace(project, services=services)
        self._facts = facts
        self._report = report
        self._volumes = VolumePlan(self._project, facts, report)
        self._portless = {name for name, each in services.items() if each.is_job or _is_worker(each)}
        self._networks = SharedNetworks(self._project, facts, self._portless, report)
        self._passwords = passwords_in(pair for each in services.values() for pair in each.secrets.items())

    def translate(self) -> Translation:
        project, apps = self._project, []
        self._check_names()
        for service in project.services.values():
            if service.settings.keys() & {"image", "dockerfile"}:  # otherwise loading has failed
                with self._report.collecting():
                    apps.append(self._app(service))
        self._check_ports(apps)
        note_udp_servers(project.services, self._report)
        self._volumes.note_unused([app.manifest for app in apps])
        needed = {each for app in apps for path in app.paths for each in (path, *parents(path))}
        folders = [each for each in self._volumes.folders() if each not in needed]
        self._note_inactive_folders({path for app in apps for path in app.paths}, {*needed, *folders})
        return Translation(
            project=project.name,
            apps=tuple(apps),
            questions=tuple(self._volumes.questions),
            data_folders=tuple(folders),
            ignored=project.ignored,
            new_folders=tuple(self._volumes.new_folders),
            emptied=tuple(self._volumes.emptied),
            notices=tuple(dict.fromkeys((*project.notices, *self._report.notices))),
        )

    def _note_inactive_folders(self, sent: set[str], settled: set[str]) -> None:
        """Name the folders that may hold an inactive service's data. They may as well be code that a build needs."""
        for mount in self._project.inactive_folders:
            if not mount.read_only and mount.source not in settled and sent.intersection(parents(mount.source)):
                what = f"an inactive service can write to {mount.source}, which is inside a folder that is uploaded"
                self._report.note(mount.node.place, f"{what}; if it holds data, list it in .dockerignore")

    def _check_names(self) -> None:
        seen: dict[str, str] = {}
        for service in sorted(self._project.services.values(), key=lambda service: service.node.place.line):
            node, deployed = service.node, self._facts.apps.get(service.app)
            hint = f"choose another name with `{EXTENSION}: {{name: NAME}}`"
            if (other := seen.setdefault(service.app, service.name)) != service.name:
                self._report.refuse(node.place, node.key, f"this service and {other} would both be {service.app}", hint)
            elif deployed is not None and project_of(deployed) != self._project.name:
                what = f"the app {service.app} exists, and does not belong to this project"
                self._report.refuse(node.place, node.key, what, f"{hint}, or another project with --name")

    def _check_ports(self, apps: list[PlannedApp]) -> None:
        seen: dict[int, str] = {}
        for app in apps:
            service = self._project.services[app.service]
            for outer in published(app.manifest):
                if (other := seen.setdefault(outer, app.service)) != app.service:
                    node = next((port.node for port in service.ports if port.key == outer), service.node)
                    self._report.refuse(node.place, node.key, f"{other} also publishes port {show_port(outer)}")

    def _app(self, service: Service) -> PlannedApp:
        node, deployed = service.node, self._facts.apps.get(service.app)
        entries = {"name": node.made(service.app), "project": node.made(self._project.name), **service.settings}
        if service.is_job:
            entries = self._as_job(service, entries, self._facts.images.get(service.name))
        elif _is_worker(service):
            entries["kind"] = node.made("worker")
        else:
            entries |= port_settings(service, self._report)
        if not service.is_job and deployed is not None and deployed.replicas == 0:
            entries.setdefault("replicas", node.made(1))  # without the key, an app keeps its number
        entries |= host_names(service, self._project.services, self._portless, self._report)
        entries |= self._networks.settings(service)
        entries = _overridden(entries | self._volumes.settings(service), service.overrides)
        entries = {key: entries[key] for key in (*_FIRST_KEYS, *entries) if key in entries}
        text, manifest = _checked(entries, service)
        self._note_surprises(service, entries)
        return PlannedApp(
            service=service.name,
            app=service.app,
            text=text,
            shown=shown_text(entries, self._passwords),
            manifest=manifest,
            secrets=service.secrets,
            dependencies=service.dependencies,
            must_complete=service.is_job,
            paths=_paths(manifest),
            imports=self._volumes.imports(service),
            place=node.place,
        )

    def _as_job(self, service: Service, entries: Settings, image: ImageConfig | None) -> Settings:
        """Make a service run once in each deploy, as the release command of an app without replicas."""
        node, command, entrypoint = service.node, entries.get("command"), entries.get("entrypoint")
        job = {key: value for key, value in entries.items() if key not in _NOT_FOR_JOBS}
        job |= {"kind": node.made("worker"), "replicas": node.made(0)}
        if service.ports:
            self._report.note(service.ports[0].node.place, f"{service.name} runs once, so its ports are not published")
        if command is not None:
            return job | {"release_command": command}
        if entrypoint is None and image is None:
            self._report.note(node.place, f"{service.name} gets its image's command as its release_command")
            return job
        if entrypoint is None and image is not None:
            entrypoint = node.made([node.made(word) for word in (*image.entrypoint, *image.command)])
        if entrypoint is None or not entrypoint.value:
            raise node.refusal("the service must complete, but has no command", "add `command`")
        return job | {"entrypoint": node.made([]), "release_command": entrypoint}

    def _note_surprises(self, service: Service, entries: Settings) -> None:
        for path, node in _scalars(service.node.made(entries), ()):
            names = re.findall(r"\$\{([\w.]+)", node.masked or "")
            if may_hold_secret(path) and any(name == "..." or is_secret_name(name) for name in names):
                what = f"{node.key} contains a variable, whose value the manifest stores unencrypted"
                cure = "" if "dockerfile" in path else "; for a password, use `environment` and sh -c '... $$NAME'"
                self._report.note(node.place, what + cure)


def _is_worker(service: Service) -> bool:
    return "kind" in service.overrides and service.overrides["kind"].value == AppKind.WORKER.value


def _overridden(entries: Settings, overrides: Mapping[str, Node]) -> Settings:
    """Apply `x-freecloud`. Mappings are merged, null removes a key, and any other value replaces it."""
    overrides = dict(overrides)
    if (uses := overrides.get("uses")) and isinstance(uses.value, list | str):
        overrides["uses"] = uses.made(
            {each.text(): each for each in ([uses] if isinstance(uses.value, str) else uses.value)}
        )
    if (secrets := overrides.get("secrets")) and isinstance(secrets.value, list) and "secrets" in entries:
        names = {each.text(): each for each in (*entries["secrets"].items(), *secrets.value)}
        overrides["secrets"] = secrets.made(list(names.values()))
    rivals = {"autoscale": "replicas", "image": "dockerfile", "dockerfile": "image"}
    dropped = {rival for key, rival in rivals.items() if key in overrides}
    return _merged({key: node for key, node in entries.items() if key not in dropped}, overrides)


def _merged(base: Mapping[str, Node], over: Mapping[str, Node]) -> Settings:
    result = dict(base)
    for key, node in over.items():
        if node.value is None:
            result.pop(key, None)
        elif key in result and isinstance(node.value, dict) and isinstance(result[key].value, dict):
            result[key] = node.made(_merged(result[key].entries(), node.value))
        else:
            result[key] = node
    return result


def _checked(entries: Settings, service: Service) -> tuple[str, Manifest]:
    """Write and parse a manifest. A mistake in it is reported at the line of the compose file that caused it."""
    lines = manifest_lines(entries)
    text = text_of(lines)
    try:
        manifest = parse(text)
    except ManifestError as error:
        index = min(error.line, len(lines)) - 1
        origin = lines[index][1] if index else service.overrides.get("name", service.node)
        what = f"{error.what}: {error.why}" if error.why else error.what
        hint = error.hint
        if any(node.masked is not None for _, node in _scalars(origin, ())):  # the reader may quote the value
            what, hint = _QUOTED.sub(HIDDEN, what.partition(": got ")[0]), ""
        raise origin.refusal(what, hint) from None
    if manifest.container is None:
        raise service.node.at(EXTENSION).refusal("a service needs an image or a Dockerfile")
    return text, manifest


def _scalars(node: Node, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Node]]:
    if isinstance(node.value, dict):
        for key, each in node.value.items():
            yield from _scalars(each, (*path, key))
    elif isinstance(node.value, list):
        for each in node.value:
            yield from _scalars(each, path)
    else:
        yield path, node


def _paths(manifest: Manifest) -> tuple[str, ...]:
    assert manifest.container is not None
    dockerfile, files = manifest.container.dockerfile, manifest.container.files
    built = (
        () if not dockerfile else (dockerfile.context,) if dockerfile.text else (dockerfile.context, dockerfile.path)
    )
    return tuple(sorted({*built, *(source for _, source in files)}))
