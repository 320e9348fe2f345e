"""Compares the values that are loaded from compose files with those of `docker-compose config`.

Third-party files come from outside checkouts: the folders in FREECLOUD_TEST_COMPOSE_FILES, separated by colons, or else
a clone of docker/awesome-compose in ~/.cache/freecloud-tests. Run with `-s` to see the counts and the refusals.
"""

from __future__ import annotations

import json
import os
import posixpath
import re
import subprocess
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from daemon.apps.compose.files import Files
from daemon.apps.compose.loading import default_files, load, read_project
from daemon.apps.compose.names import project_name
from daemon.apps.compose.nodes import Node
from daemon.apps.compose.plan import Facts, FolderUse
from daemon.apps.compose.problems import ComposeError, Place, Problem, Report
from daemon.apps.compose.project import MountKind, Service
from daemon.apps.compose.translation import translate
from daemon.apps.compose.values import seconds_of
from daemon.apps.source.compose_folder import FolderSource
from mesh.port_keys import UDP
from mesh.sizes import parse_size
from scheduler.manifest.flat_yaml import flatten, unflatten
from scheduler.manifest.manifest_reader import parse
from tests.e2e.compose import tool
from tests.tiers import MISSING_DATA
from tests.unit.compose.samples import PROJECTS

pytestmark = pytest.mark.nightly

CHECKOUT = Path.home() / ".cache/freecloud-tests/awesome-compose"
ENVIRONMENT = {"HOME": "/home/someone"}


def reference(folder: Path, files: list[str]) -> dict[str, Any] | None:
    """Return Docker's reading of a project, or None if it rejects it."""
    command = [tool("docker-compose"), *(f"--file={file}" for file in files), "config", "--format=json"]
    done = subprocess.run(
        command, cwd=folder, env=ENVIRONMENT | {"PWD": str(folder)}, capture_output=True, text=True, timeout=120
    )
    return None if done.returncode else dict(json.loads(done.stdout.replace("$$", "$")))


def plain(node: Node) -> Any:
    if isinstance(node.value, dict):
        return {key: plain(each) for key, each in node.value.items()}
    return [plain(each) for each in node.value] if isinstance(node.value, list) else node.value


def seconds(text: str | None) -> float | None:
    return None if text is None else seconds_of(Node(text, Place("", 1))) or None


def our_values(service: Service, folder: Path) -> dict[str, Any]:
    settings = {key: plain(node) for key, node in service.settings.items()}
    build, health, limits = (settings.get(key, {}) for key in ("dockerfile", "health", "resources"))
    files = settings.get("secret_files", {})
    variables = {name: value for name, value in service.secrets.items() if name not in files.values()}
    paths = {MountKind.NAMED: None, MountKind.EXTERNAL: None, MountKind.ANONYMOUS: ""}

    def absolute(path: str) -> str:
        return posixpath.normpath(folder / re.sub("^~", ENVIRONMENT["HOME"], path))

    return {
        **{key: settings.get(key) for key in ("image", "command", "entrypoint", "user", "workdir", "hostname")},
        **{key: key in settings for key in ("read_only", "init")},
        "build": build
        and (absolute(build["context"]), absolute(build["path"]), build.get("target"), build.get("args")),
        "environment": variables | settings.get("env", {}),
        "ports": {(port.key, port.target, port.is_loopback) for port in service.ports},
        "volumes": {
            each.target: (paths.get(each.kind, absolute(each.source)), each.read_only) for each in service.mounts
        },
        "named": {each.target: each.source for each in service.mounts if each.kind is MountKind.NAMED},
        "secret_files": {path: service.secrets.get(name) for path, name in files.items()},
        "tmpfs": {each.partition(":")[0] for each in settings.get("tmpfs", ())},
        "health": health.get("command"),
        "health_times": [seconds(health.get(key)) for key in ("interval", "timeout", "start_period")],
        "retries": int(health.get("unhealthy_after", 0)),
        "stop": (settings.get("stop", {}).get("signal"), seconds(settings.get("stop", {}).get("grace"))),
        "replicas": int(settings.get("replicas", 1)),
        "limits": (float(limits.get("cpu", 0)), parse_size(limits.get("memory", "0"))),
        "shm_size": parse_size(settings.get("shm_size", "0")),
        "cap_drop": set(settings.get("cap_drop", ())),
        "extra_hosts": settings.get("extra_hosts", {}),
        "depends_on": {each.service: each.condition.value for each in service.dependencies},
        "networks": sorted(sorted(map(Node.text, names)) for names in service.networks.values()),
    }


def their_values(service: dict[str, Any], project: dict[str, Any]) -> dict[str, Any]:
    build, health, deploy = (service.get(key, {}) for key in ("build", "healthcheck", "deploy"))
    limits = deploy.get("resources", {}).get("limits", {})
    kind, *test = ["NONE"] if health.get("disable") else health.get("test", [""])
    health = {} if kind == "NONE" else health
    names = [service[key] for key in ("container_name", "hostname") if service.get(key)]
    dockerfile = build and posixpath.normpath(posixpath.join(build["context"], build.get("dockerfile", "")))
    return {
        **{key: service.get(key) for key in ("entrypoint", "user", "hostname")},
        **{key: service.get(key, False) for key in ("read_only", "init")},
        **their_mounts(service, project),
        "image": None if build else service["image"],
        "command": service.get("command") or None,
        "workdir": service.get("working_dir"),
        "build": build and (build["context"], dockerfile, build.get("target"), build.get("args")),
        "environment": {name: value for name, value in service.get("environment", {}).items() if value is not None},
        "ports": {
            (
                int(each.get("published", "0").split("-")[0]) + UDP * (each["protocol"] == "udp"),
                each["target"],
                each.get("host_ip") in ("127.0.0.1", "::1"),
            )
            for each in service.get("ports", ())
        },
        "health": {"NONE": [], "CMD": test, "CMD-SHELL": ["/bin/sh", "-c", *test], "": None}[kind],
        "health_times": [seconds(health.get(key)) for key in ("interval", "timeout", "start_period")],
        "retries": min(health.get("retries", 0), 100),
        "stop": (service.get("stop_signal"), seconds(service.get("stop_grace_period"))),
        "replicas": deploy.get("replicas", service.get("scale", 1)),
        "limits": (limits.get("cpus", service.get("cpus", 0)), int(limits.get("memory", service.get("mem_limit", 0)))),
        "shm_size": int(service.get("shm_size", 0)),
        "cap_drop": {name.upper().removeprefix("CAP_") for name in service.get("cap_drop", ())},
        "extra_hosts": dict(each.split("=") for each in service.get("extra_hosts", ())),
        "depends_on": {
            name: each["condition"]
            for name, each in service.get("depends_on", {}).items()
            if name in project["services"]
        },
        "networks": sorted(
            sorted(names + (each or {}).get("aliases", [])) for each in service.get("networks", {"": {}}).values()
        ),
    }


def their_mounts(service: dict[str, Any], project: dict[str, Any]) -> dict[str, Any]:
    volumes, named, secret_files = {}, {}, {}
    tmpfs = {each.partition(":")[0] for each in service.get("tmpfs", ())}
    for each in service.get("volumes", ()):
        source, target = each.get("source", ""), posixpath.normpath(each["target"])
        if each["type"] == "tmpfs":
            tmpfs.add(target)
        elif each["type"] == "volume":
            volumes[target] = (None if source else "", each.get("read_only", False))
            if source and not project["volumes"][source].get("external"):
                named[target] = project["volumes"][source]["name"].removeprefix(f"{project['name']}_")
        elif source not in ("/etc/localtime", "/etc/timezone"):
            volumes[target] = (posixpath.normpath(source), each.get("read_only", False))
    for kind, folder in (("secrets", "/run/secrets"), ("configs", "/")):
        for each in service.get(kind, ()):
            target, definition = (
                posixpath.join(folder, each.get("target", each["source"])),
                project[kind][each["source"]],
            )
            if "file" not in definition:
                secret_files[target] = definition.get("content")
            elif kind == "configs":
                volumes[target] = (definition["file"], True)
            else:
                secret_files[target] = Path(definition["file"]).read_bytes().decode()
    return {"volumes": volumes, "named": named, "secret_files": secret_files, "tmpfs": tmpfs}


REFUSED_VALUES = {"volumes": ("volumes", "named"), "env_file": ("environment",), "secrets": ("secret_files",)}


def differences(folder: Path, files: list[str], theirs: dict[str, Any]) -> list[str]:
    """Compare every service, also of a refused project. A key that is refused may lack entries."""
    report = Report()
    project = read_project(Files(FolderSource(folder), report), files, ENVIRONMENT, (), "", ())
    found = []
    if (project.name, set(project.services)) != (project_name(theirs["name"]), set(theirs["services"])):
        return [f"{folder}: the project's name or its services differ"]
    for name, service in project.services.items():
        keys = {each.key.split(".")[2] for each in report.problems if each.key.startswith(f"services.{name}.")}
        keys |= {each.key.split(".")[0] for each in report.problems}
        refused = {value for key in keys for value in REFUSED_VALUES.get(key, (key,))}
        ours, expected = our_values(service, folder), their_values(theirs["services"][name], theirs)
        for path in [path for path, content in expected["secret_files"].items() if content is None]:
            expected["secret_files"][path] = ours["secret_files"].get(path)  # `config` does not print it
        for key, value in ours.items():
            is_part = key in refused and (not value or all(item in _items(expected[key]) for item in _items(value)))
            if value != expected[key] and not is_part:
                found.append(f"{folder} {name} {key}: {value!r}, but docker-compose has {expected[key]!r}")
    return found


def _items(value: Any) -> list[Any]:
    return list(value.items() if isinstance(value, dict) else value)


def refusals(folder: Path, files: list[str]) -> tuple[Problem, ...]:
    """Translate a project with each answer to its questions."""
    try:
        project = load(FolderSource(folder), files, ENVIRONMENT)
        questions = translate(project, Facts()).questions
        for use in (FolderUse.IMPORT, FolderUse.SHIP):  # SHARE needs a node
            # A mount whose content is not in the source can only start empty.
            answers = {each.folder: FolderUse.EMPTY if each.volume else use for each in questions}
            translation = translate(project, Facts(folders=answers))
            assert [app.service for app in translation.apps] == list(project.services) and not translation.questions
            for app in translation.apps:
                assert parse(unflatten(app.app, flatten(app.text))) == parse(app.text) == app.manifest
    except ComposeError as error:
        return error.problems
    return ()


@pytest.mark.parametrize("name", PROJECTS)
def test_our_samples_are_read_as_docker_reads_them(name: str, tmp_path: Path) -> None:
    for path, text in PROJECTS[name].items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(text)
    theirs = reference(tmp_path, [])
    assert theirs is not None
    assert refusals(tmp_path, []) == ()
    assert differences(tmp_path, [], theirs) == []


def test_each_third_party_file_is_translated_or_refused_by_name_and_read_as_docker_reads_it() -> None:
    roots = [Path(each).resolve() for each in os.environ.get("FREECLOUD_TEST_COMPOSE_FILES", str(CHECKOUT)).split(":")]
    paths = sorted(path for root in roots for path in root.rglob("*compose*.y*ml") if ".override." not in path.name)
    if not paths:
        pytest.skip(MISSING_DATA + "no checkout of docker/awesome-compose; see FREECLOUD_TEST_COMPOSE_FILES")
    counts, wrong = Counter[str](), []
    for path in paths:
        files = [] if path.name in default_files(FolderSource(path.parent)) else [path.name]
        found, theirs = refusals(path.parent, files), reference(path.parent, files)
        counts["refused" if found else "translated"] += 1
        for problem in found:
            print(f"{path.parent.name}/{problem}")
            lines = (path.parent / problem.place.file).read_bytes().count(b"\n") + 1
            assert problem.place.line <= lines and (problem.key or theirs is None), problem
        if theirs is None:
            counts[f"rejected by docker-compose, and {'refused' if found else 'translated'}"] += 1
            print(f"docker-compose rejects {path}")
        else:
            counts["services compared"] += len(theirs["services"])
            wrong += differences(path.parent, files, theirs)
    print(f"{len(paths)} files: {dict(counts)}")
    assert not wrong, "\n".join(wrong)
