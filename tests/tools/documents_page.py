"""The generated part of docs/reference/response-schemas.md: each document with its fields from the API's schemas.

It is also the record of what programs rely on: a field that stands there may not go away or change its type unseen.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, is_typeddict

import cli.documents
from daemon.api.schemas import components
from daemon.documents import (
    accounts,
    alerts,
    apps,
    audit,
    backup,
    backup_schedule,
    catalog,
    cdn,
    certificate,
    checkpoints,
    container_support,
    copies,
    credentials,
    database,
    database_moves,
    db_instances,
    detection,
    disk,
    dns,
    domains,
    files,
    git,
    hosted,
    image_store,
    ingress,
    logins,
    metrics,
    nodes,
    packages,
    postgres,
    postgres_databases,
    postgres_dumps,
    postgres_restore,
    problem,
    projects,
    provider_tasks,
    providers,
    recovery,
    registries,
    remotes,
    removed_apps,
    s3,
    shards,
    shares,
    sql_history,
    status,
    system,
    telemetry,
    uploads,
    vault,
    volumes,
)
from daemon.startup.features import OPERATIONS
from daemon.web.answers import LINES

SUBJECTS = (
    status,
    nodes,
    hosted,
    providers,
    logins,
    vault,
    provider_tasks,
    apps,
    removed_apps,
    checkpoints,
    detection,
    copies,
    catalog,
    projects,
    packages,
    git,
    registries,
    container_support,
    image_store,
    disk,
    volumes,
    shares,
    dns,
    domains,
    ingress,
    metrics,
    telemetry,
    alerts,
    audit,
    files,
    uploads,
    s3,
    cdn,
    remotes,
    database,
    sql_history,
    shards,
    db_instances,
    database_moves,
    postgres,
    postgres_databases,
    postgres_dumps,
    postgres_restore,
    credentials,
    accounts,
    certificate,
    system,
    recovery,
    backup_schedule,
    backup,
    cli.documents,
    problem,
)

BASES = (metrics.Load, remotes.RemoteProgress)
"""Classes that only hold fields for others to inherit."""

HEADING = re.compile(r"^### (\w+)$")
ROW = re.compile(r"^\| `(\w+)` \| (.+?) \| ")


def documents() -> str:
    """Every document under its subject, in the order in which they are defined."""
    lines: list[str] = []
    for subject in SUBJECTS:
        kinds = [kind for kind in vars(subject).values() if is_typeddict(kind) and kind.__module__ == subject.__name__]
        kinds = [kind for kind in kinds if kind not in BASES]
        told = " ".join((subject.__doc__ or "").split("\n\n")[0].split()).partition(";")[0].rstrip(".")
        lines += [f"\n## {told}", *(line for kind in kinds for line in _document(kind))]
    return "\n".join(lines)


def _document(kind: Any) -> Iterator[str]:
    schema = components([kind])[kind.__name__]
    yield f"\n### {kind.__name__}\n"
    yield schema["description"] + (f" Returned by {', '.join(found)}." if (found := list(_sources(kind))) else "")
    yield "\n| Field | Type | Description |"
    yield "|---|---|---|"
    for name, told in schema["properties"].items():
        missing = "" if name in schema["required"] else ", or missing"
        yield f"| `{name}` | {_type(told)}{missing} | {told['description']}{_words(told)} |"


def _sources(kind: Any) -> Iterator[str]:
    """Which commands print it, and which operations answer it."""
    yield from (f"`freecloud {command}`" for command, printed in cli.documents.PRINTED.items() if printed is kind)
    for operation in OPERATIONS:
        if operation.answer is kind and operation.media_type != "text/plain":
            yield f"`{operation.method} {operation.template}`" + (
                " (streamed)" if operation.media_type == LINES else ""
            )


def _type(schema: Mapping[str, Any]) -> str:
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](#{name.lower()})"
    if "anyOf" in schema:
        return " or ".join(_type(each) for each in schema["anyOf"])
    if isinstance(schema["type"], list):
        return " or ".join(schema["type"])
    if schema["type"] == "array":
        return f"list of {_type(schema['items'])}"
    if "additionalProperties" in schema:
        return f"object of {_type(schema['additionalProperties'])}"
    return str(schema["type"])


def _words(schema: Mapping[str, Any]) -> str:
    """The words that a closed set has; a later version may have more, so they are no part of the type."""
    parts = (schema, schema.get("items", {}), schema.get("propertyNames", {}), *schema.get("anyOf", ()))
    words = [f"`{word}`" for part in parts for word in part.get("enum", ())]
    return f": {', '.join(words)}" if words else ""


def promised(page: str) -> dict[str, str]:
    """The fields that this page tells of, as Document.field, and their types."""
    fields, document = {}, ""
    for line in page.splitlines():
        if heading := HEADING.match(line):
            document = heading[1]
        elif row := ROW.match(line):
            fields[f"{document}.{row[1]}"] = row[2]
    return fields


def broken_promises(before: str, after: str) -> list[str]:
    """Return the fields that were removed or changed type. An optional field may become required."""
    now = promised(after)
    return [
        f"{field} ({kind})"
        for field, kind in promised(before).items()
        if now.get(field) not in (kind, kind.removesuffix(", or missing"))
    ]
