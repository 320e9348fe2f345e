"""Reads the manifest's `processes`."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace

from scheduler.manifest.container import SOURCES
from scheduler.manifest.manifest import PROCESS_NAME, STATIC, Manifest, process_app
from scheduler.manifest.manifest_fields import Section, pairs_of
from scheduler.manifest.yaml_nodes import Mapping, Node, Scalar, ScalarKind, describe, mistake

PROCESSES_MAX = 20

PROCESS_KEYS = (
    "command", "build", "replicas", "autoscale", "exclusive", "resources", "env", "constraints", "spread", "rollout",
    "restart", "stop", "volumes",
)  # fmt: skip
"""None of these gives access to anything, so a process never has more than its main app."""

_EXAMPLE = "for example, `processes: {worker: python worker.py}`"
_RESERVED = {"web": "command", "release": "release_command"}


def with_processes(top: Section, manifest: Manifest, read: Callable[[Node], Manifest]) -> Manifest:
    """Check each process, and store its settings as YAML.

    Args:
        read: Reads a whole manifest. Each process is checked as a worker of its own.
    """
    from scheduler.manifest.flat_yaml import as_yaml  # it imports the reader

    node = top.node_of("processes")
    if not isinstance(node, Mapping):
        raise mistake(node, "processes must map names to commands", why=f"got {describe(node)}", hint=_EXAMPLE)
    if node.entries and manifest.runtime == STATIC:
        raise mistake(node, "a static site has no processes", hint="deploy the worker as an app of its own")
    if node.entries and manifest.project:
        raise mistake(node, "a service of a compose project cannot have processes", hint="add another service")
    apps = {manifest.name: "the main app"}
    for key, value in pairs_of(node, "processes", PROCESSES_MAX):
        _check_name(key)
        app = process_app(manifest.name, key.text)
        if app in apps:
            what = f"the process {key.text} and {apps[app]} would both be the app {app}"
            raise mistake(key, what, hint="rename the process")
        apps[app] = f"the process {key.text}"
        read(_as_worker(top, key, value))
    return replace(manifest, processes=tuple((key.text, as_yaml(value)) for key, value in node.entries))


def _check_name(key: Scalar) -> None:
    if other := _RESERVED.get(key.text):
        raise mistake(key, f"{key.text} cannot be listed in processes", hint=f"write its command as `{other}`")
    if not re.fullmatch(PROCESS_NAME, key.text):
        why = "use 1 to 30 lowercase letters, digits, hyphens and underscores, starting and ending with no hyphen"
        raise mistake(key, f"invalid process name {key.text[:60]!r}", why=f"{why} or underscore")


def _as_worker(top: Section, key: Scalar, value: Node) -> Mapping:
    def word(text: str) -> Scalar:
        return Scalar(text, ScalarKind.TEXT, key.line, key.column)

    is_empty = isinstance(value, Scalar) and value.kind is ScalarKind.NULL
    if is_empty or (
        isinstance(value, Mapping) and not Section(value, f"processes.{key.text}", PROCESS_KEYS).has("command")
    ):
        raise mistake(key, f"the process {key.text} has no command", hint=_EXAMPLE)
    own = value.entries if isinstance(value, Mapping) else ((word("command"), value),)
    for name, setting in own:
        if name.text == "volumes" and (not isinstance(setting, Mapping) or setting.entries):
            hint = "state them in the app's own `volumes`, which its processes see; `volumes: {}` turns that off"
            raise mistake(setting, f"the process {key.text} cannot state volumes", hint=hint)
    shared = [(word(name), top.node_of(name)) for name in ("name", *SOURCES) if top.has(name)]
    return Mapping((*shared, (word("kind"), word("worker")), *own), key.line, key.column)
