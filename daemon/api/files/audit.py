"""`GET /v1/files/check`: checks on demand that every object has enough copies, and streams the progress."""

from __future__ import annotations

from collections.abc import Iterator

import trio

from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.cluster.member_status import observed
from daemon.documents.files import FilesChecked
from daemon.files.room import room_warnings
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema
from mesh.errors import UsageError
from storage.index.index_rules import is_old_copy, version_name
from storage.maintenance.audit import Count
from storage.objects.bloom import PART

CHECK = schema((), read="boolean")

TELL_EVERY_S = 1.0
FIRST_CONTACT_S = 5.0


async def check_files(call: Call) -> Lines[FilesChecked]:
    read = call.query("read", "false")
    if read not in ("true", "false"):
        raise UsageError(f"read must be true or false, not {read!r}")
    return Lines(lambda emit: _follow(call.services, emit, reads=read == "true"))


async def _wait_for_first_contact(services: Services) -> None:
    """Wait briefly for nodes that this one has not heard since it started, or their copies would count as missing."""
    with trio.move_on_after(FIRST_CONTACT_S):
        while any(
            member.is_always_on and observed(services, member.node_id).state == "unknown"
            for member in services.ledger.state.active_members().values()
        ):
            await services.change_signal.wait_after(services.change_signal.count)


async def _follow(services: Services, emit: Emit[FilesChecked], *, reads: bool) -> None:
    """How far it is, now and then; the last line has all."""
    await _wait_for_first_contact(services)
    tell_at = trio.current_time() + TELL_EVERY_S

    async def counted(count: Count, held: object) -> None:
        nonlocal tell_at
        if trio.current_time() >= tell_at:
            await emit(_document(services, count, done=False))
            tell_at = trio.current_time() + TELL_EVERY_S

    count = await services.replica_audit.audit(counted, lambda having, _: having if reads else set())
    await emit(_document(services, count, done=True))


def _document(services: Services, count: Count, *, done: bool) -> FilesChecked:
    members = services.ledger.state.active_members().values()
    # A sleeping part-time node matters only if it may have what is lost.
    asked = [each for each in members if each.is_always_on or (each.is_part_time and count.lost)]
    return {
        "objects": count.objects,
        "pieces": count.chunks,
        "chunks": count.chunks,
        "short": count.short,
        "single": count.single,
        "lost": count.lost,
        "named": [
            {
                "bucket": bucket,
                "key": key,
                "version": version_name(number) if number >= 0 or is_old_copy(number) else None,
                "is_upload": number == PART,
            }
            for bucket, key, number in (count.named if done else ())
        ],
        "unchecked": count.unlisted,
        "stale_groups": count.stale,
        "silent": sorted(each.name for each in asked if each.node_id not in count.answering | count.part_time),
        "done": done,
    }


def status_warnings(services: Services) -> Iterator[str]:
    yield from services.files.warnings()
    yield from services.old_copy_release.warnings()
    yield from room_warnings(services)
    if lost := services.replica_audit.lost:
        yield f"objects unreadable at the last check: {lost}; see `freecloud storage check`"


OPERATIONS = (
    Operation(
        "GET",
        "/v1/files/check",
        "data",
        "Check the copies of all objects",
        check_files,
        FilesChecked,
        media_type=LINES,
        query=CHECK,
    ),
)
