"""The programs of the reference mesh, and their installation."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from types import ModuleType

from daemon.apps.catalog.shipped import shipped_entry
from tests.e2e.catalog import client_of
from tests.e2e.cluster import Daemon
from tests.e2e.reference import compose_project, django_project
from tests.e2e.reference.commands import run
from tests.tools.docs import ROOT

ENTRIES = tuple(sorted(path.parent.name for path in ROOT.glob("daemon/apps/catalog/entries/*/entry.yaml")))
PROJECTS = {"django": django_project, "compose": compose_project}
ON_REQUEST = ("mongodb", "mysql")
"""The entries that a mesh has only if `only` names them."""

PROGRAMS = (*(name for name in ENTRIES if name not in ON_REQUEST), *PROJECTS)

OLDER = {"gitea": ("1.25.4", "app.yaml"), "radicale": ("3.8.3", "requirements.txt")}
"""An earlier version of some entries, and the file that pins it."""


@dataclass(frozen=True)
class Program:
    """An installed program. Its client has the functions that tests/e2e/catalog describes."""

    apps: tuple[str, ...]  # the one that the client connects to comes first
    client: ModuleType
    user: str | None
    password: str = field(repr=False)


def install(name: str, node: Daemon, folder: Path) -> Program:
    """Install one of `PROGRAMS`. A project's files are written to `folder`, which must not exist."""
    if project := PROJECTS.get(name):
        project.deploy(node, folder)
        return Program(project.APPS, project, project.USER, project.PASSWORD)
    return install_entry(name, node, name)


def install_entry(name: str, node: Daemon, *words: object) -> Program:
    """Run `catalog install` with these arguments, under the given name."""
    run(node, "catalog", "install", *words, "--name", name, "--yes")
    return installed(name, node)


def export_older(node: Daemon, entry: str, folder: Path) -> str:
    """Write an entry to a folder with its version from `OLDER`, and return the catalog's version."""
    current, (version, pin_file) = shipped_entry(entry).record.version, OLDER[entry]
    run(node, "catalog", "show", entry, "--export", folder)
    for file, text in (("entry.yaml", 'version: "{}"'), (pin_file, entry + "=={}")):
        before = (folder / file).read_text()
        assert text.format(current) in before
        (folder / file).write_text(before.replace(text.format(current), text.format(version)))
    return current


def installed(name: str, node: Daemon) -> Program:
    found = node.client.get(f"/v1/installations/{name}")
    apps = (name, *(app for app in found["apps"] if app != name))
    return Program(apps, client_of(found["entry"]), found["sign_in"]["user"], password_of(name, node))


def password_of(entry: str, node: Daemon) -> str:
    return run(node, "catalog", "password", entry).out.strip()
