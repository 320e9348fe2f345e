"""Saves the audit log, and merges it into the log of the mesh that is restored."""

from __future__ import annotations

import base64
import zlib

import trio

from daemon.audit.segments import SEGMENT_BYTES_MAX, Segments
from daemon.backup.context import BackupContext
from daemon.backup.records import WARNING, BackupRules, Fields, Record, Stage, Step, as_text, required

KIND = "audit_segment"


async def _fetch(context: BackupContext) -> list[Record]:
    await context.audit.flush()
    try:
        return await trio.to_thread.run_sync(_read, context.audit.segments)
    except OSError as error:
        return [(WARNING, {"text": f"the audit log is not in the backup: {error.strerror}"})]


def _read(segments: Segments) -> list[Record]:
    names = sorted(segments.sizes())
    return [(KIND, {"name": name, "content": as_text(zlib.compress(segments.read(name)))}) for name in names]


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    try:
        content = zlib.decompressobj().decompress(base64.b64decode(fields["content"], validate=True), SEGMENT_BYTES_MAX)
    except zlib.error as error:
        raise ValueError("the content is not compressed") from error
    await context.audit.copies.store(fields["name"], 0, content)
    context.audit.copies.send([fields["name"]])
    return []


RULES = BackupRules(
    fetch={Stage.SETTINGS: _fetch},
    steps={KIND: Step(_restore, required(name="string", content="string"))},
)
