"""Backs up and restores the credential vault, API tokens, the settings of attached servers and the audit log.

This section of the archive precedes the databases, because their grants name those servers.

Secrets are in the `apps` section, so that they are read at the same moment as the app releases that use them.
"""

from __future__ import annotations

from collections.abc import Iterator

from daemon.backup.archiving import target
from daemon.backup.archiving.archive import Entry, SectionWriter
from daemon.backup.archiving.records import read_records, restore_record
from daemon.backup.archiving.sections import Context, Counts, unknown_entry

KINDS = ("vault", "token", "attached_server", "audit_segment", "system_bucket")


def save(archive: SectionWriter, context: Context) -> Counts:
    context.progress("saving the settings")
    records = read_records(context, "settings")
    for kind, fields in records:
        archive.add(kind, fields)
    return {
        "vault_entries": sum(len(fields["entries"]) for kind, fields in records if kind == "vault"),
        "tokens": sum(kind == "token" for kind, _ in records),
        "attached_servers": sum(kind == "attached_server" for kind, _ in records),
    }


def check_target(context: Context, *, resuming: bool) -> None:
    if not resuming:
        target.check_fresh(context.client)


def restore(entries: Iterator[Entry], context: Context) -> None:
    for entry in entries:
        if entry.kind not in KINDS:
            raise unknown_entry(entry)
        context.progress("restoring the settings")
        restore_record(context, entry.kind, entry.header)
