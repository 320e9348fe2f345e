"""Compares the `.env.example` files of a folder with the variables that a deploy would give its app."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path

from daemon.apps.detection.config_files import parse_yaml
from daemon.apps.detection.env_example import (
    FILES,
    Lacking,
    example_paths,
    find_lacking,
    given_by,
    read_example,
    takes_variables,
)
from daemon.apps.detection.project import TEXT_BYTES_MAX
from daemon.apps.source.source_files import select
from daemon.base.reporting import Warn
from mesh.errors import UsageError
from mesh.text_files import read_text


def read_examples(source: Path, warn: Warn) -> dict[str, str]:
    """Return the text of each example file by its path in the folder. One that git ignores counts too."""
    found = (path for folder in ("", "*/", "apps/*/") for path in source.glob(f"{folder}*env*") if path.name in FILES)
    texts = {}
    for path in example_paths(path.relative_to(source).as_posix() for path in found if path.is_file()):
        try:
            texts[path] = read_text(source / path, TEXT_BYTES_MAX)
        except UsageError as error:
            warn(f"cannot check the variables of {path}: {error}")
    return texts


def lacking_variables(
    source: Path, examples: Mapping[str, str], manifest: str, stored: Mapping[str, str | None], secrets: Collection[str]
) -> list[Lacking]:
    """List the variables of the examples that neither the app nor an uploaded `.env` file has."""
    keys = {**parse_yaml(manifest, "app.yaml"), **stored}
    if not takes_variables(keys):
        return []
    given = {*secrets, *given_by(keys)}
    files = [(source / each.path).with_name(".env") for each in find_lacking(examples, given)]
    if files := [file for file in files if file.is_file()]:
        for file in {each.path for each in select(source, source).files}.intersection(files):
            given.update(read_example(file.read_bytes()[:TEXT_BYTES_MAX].decode(errors="replace")))
    return find_lacking(examples, given)
