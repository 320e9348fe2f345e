"""Parses a static app's manifest and unpacks its files for publishing at a provider, with the code that nodes use."""

from __future__ import annotations

from pathlib import Path, PurePosixPath

from mesh.dataclass import dataclass
from mesh.errors import ManifestError, UsageError
from mesh.text_files import decode_text
from scheduler.manifest.manifest import STATIC
from scheduler.manifest.manifest_fields import Section
from scheduler.manifest.manifest_reader import KEYS, parse
from scheduler.manifest.yaml_nodes import read_tree

__all__ = ["StaticApp", "python_requirements", "read_static_app", "unpack"]

SITE_KEYS = ("name", "source", "runtime", "kind", "root", "spa", "install", "build")
BUILD_KEYS = ("env", "secrets")


@dataclass(frozen=True, slots=True)
class StaticApp:
    name: str
    source: str
    root: str
    spa: bool
    install: str
    build: str
    env: dict[str, str]
    secrets: tuple[str, ...]
    unused_keys: tuple[str, ...]  # those of the manifest that have no effect at a provider
    also_install: tuple[str, ...] = ()


def read_static_app(text: str) -> StaticApp | None:
    """Parse a manifest. Return None if its app is not static.

    Raises:
        ManifestError: With a note "LINE:COLUMN", like an error from a node.
        UsageError: The app has access rules.
    """
    try:
        manifest = parse(text)
    except ManifestError as error:
        error.add_note(f"{error.line}:{error.column}")
        raise
    if manifest.runtime != STATIC:
        return None
    if manifest.guard:
        raise UsageError(
            "a site with `http.allow` or `http.password` cannot be published at a provider",
            why="the provider would serve it to everyone",
            hint="deploy it to the mesh without --provider",
        )
    top = Section(read_tree(text), "", KEYS)
    used: tuple[str, ...] = SITE_KEYS + BUILD_KEYS if manifest.install or manifest.build else SITE_KEYS
    used += ("also_install", "raise_versions")
    used += ("public",) if manifest.public else ()  # a site at a provider is always public
    return StaticApp(
        name=manifest.name,
        source=manifest.source,
        root=manifest.root,
        spa=manifest.spa,
        install=manifest.install,
        also_install=manifest.also_install,
        build=manifest.build,
        env=dict(manifest.env),
        secrets=tuple(name for name in manifest.secrets if ":" not in name),  # the others stand for a database
        unused_keys=tuple(key for key in KEYS if top.has(key) and key not in used),
    )


def unpack(archive: Path, folder: Path) -> None:
    """Unpack a source archive into a new folder."""
    from scheduler.bundles.archive import extract

    with archive.open("rb") as content:
        extract(content, folder)


def python_requirements(source: Path, install: str) -> dict[str, str]:
    """Translate a pyproject.toml and its lock file. Return the content of a file for each option of pip."""
    from scheduler.builds.pyproject import locked_versions, read_project

    folder = PurePosixPath(install).parent
    try:
        project = read_project(decode_text((source / install).read_bytes()), folder)
        lines = {"-r": [*project.requirements, *([f"./{folder}"] if project.is_package else [])]}
        for lock in (source / folder / "poetry.lock", source / folder / "uv.lock"):
            if lock.is_file():
                lines["-c"] = list(locked_versions(decode_text(lock.read_bytes())))
    except ValueError as error:
        raise UsageError(f"cannot read the dependencies of {install}", why=str(error)) from error
    return {option: "".join(f"{line}\n" for line in each) for option, each in lines.items()}
