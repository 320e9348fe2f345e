# Generated from daemon/apps/detection/config_files.py by `make docs`. Do not edit.
"""Parsing of a project's JSON, TOML and YAML files, and access to values whose type the project decides."""

from __future__ import annotations

from typing import Any

from freecloud._shared.project import mistake

YAML_DEPTH_MAX = 30
MERGES_MAX = 50


def parse_yaml(text: str, path: str) -> dict[str, Any]:
    """Parse a YAML mapping. Every scalar stays text, so 3.10 keeps its zero. An alias shares its anchor's value."""
    from freecloud._shared.manifest_yaml_reader import YamlMistake, read_values

    try:
        documents = [document for document in read_values(text, YAML_DEPTH_MAX) if document]
    except YamlMistake as error:
        raise mistake(path, error.line, str(error), error.hint) from error
    if len(documents) > 1 or not all(isinstance(document, dict) for document in documents):
        raise mistake(path, 1, "expected one YAML document with a mapping")
    return merged(documents[0]) if documents else {}


def merged(value: object) -> dict[str, Any]:
    """Return a YAML mapping with its merge keys (`<<: *name`) applied; an empty one for any other value."""
    result: dict[str, Any] = {}
    sources = [value]
    for _ in range(MERGES_MAX):
        if sources:
            source = table(sources.pop(0))
            result |= {key: item for key, item in source.items() if key != "<<" and key not in result}
            if more := source.get("<<"):
                sources[:0] = more if isinstance(more, list) else [more]
    return result


def table(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}
