"""Exports cluster state records, such as secrets and tokens, from the daemon for a backup, and restores them."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from daemon.backup.archiving.sections import Context
from daemon.client import Client
from daemon.version import FEATURE_LEVEL

PATH = "/v1/backup/state"
TIMEOUT_S = 180.0
"""One record may need a login to an attached server, or the start of the SQL process."""


def archive_level(client: Client) -> int:
    """Return the mesh's level, so that every version which can run the mesh can also restore its archive."""
    return int(client.get("/v1/status")["mesh"]["feature_level"])


def read_records(context: Context, section: str) -> list[tuple[str, dict[str, Any]]]:
    """Return the kind and the fields of each record, and show the daemon's warnings. The ledger's limits bound them."""
    records = []
    query = {"section": section, "level": FEATURE_LEVEL}
    for line in context.client.lines("GET", PATH, query=query, timeout=TIMEOUT_S):
        kind, fields = line["kind"], json.loads(line["fields"])
        if kind == "warning":
            context.warn_of_omission(fields["text"])
        else:
            records.append((kind, fields))
    return records


def restore_record(context: Context, kind: str, fields: Mapping[str, Any], timeout_s: float = TIMEOUT_S) -> None:
    body = {"kind": kind, "fields": json.dumps(fields)}
    for warning in context.client.post(PATH, body, timeout=timeout_s)["warnings"]:
        context.warn(warning)
