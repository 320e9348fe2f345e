"""Makes a hosted node standalone, or ends that, for the API. No credential passes through here."""

from __future__ import annotations

import secrets
from typing import Any

from consensus.ledger.features.standalone import Folder, SetFolder, for_standalone
from consensus.ledger.records import Member
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import find_member
from daemon.documents.hosted import Standalone
from daemon.edge.hosted import MEMBERS
from daemon.edge.hosted.admission import member_list
from daemon.edge.hosted.variables import encode_variable
from daemon.edge.standalone.state import bucket_document
from daemon.files.remotes.frames import FOLDER_BYTES
from daemon.files.remotes.records import read_records
from mesh.errors import MissingError, UsageError
from storage.backends.settings import check_url

KINDS = ("s3", "supabase")
URL_CHARS_MAX = 512

PUBLIC_NOTICE = (
    "a public bucket also exposes the encrypted chunks of remote {remote}: anyone who learns their names can download "
    "them, though not decrypt them"
)


def describe(core: NodeCore, name: str) -> Standalone:
    member = _hosted_member(core, name)
    bucket = bucket_document(core, member.node_id) if member.node_id in core.ledger.state.standalone.nodes else None
    return {"name": member.name, "id": member.node_id, "bucket": bucket, "variables": {}, "notices": []}


async def turn_on(core: NodeCore, name: str, request: dict[str, Any]) -> Standalone:
    """Give a node a folder at a remote. With `dry_run`, only check the request and choose the folder."""
    ledger, remote = core.ledger, request["remote"]
    await ledger.read_barrier(deadline=change_deadline(core))
    member = _hosted_member(core, name)
    what = f"cannot make {member.name} standalone"
    if (record := read_records(core).get(remote)) is None:
        raise MissingError(f"no remote {remote[:40]!r}", hint="add one with `freecloud storage remote add`")
    if record.kind not in KINDS:
        raise UsageError(what, why=f"remote {remote} is of kind {record.kind}", hint="use an S3 or Supabase remote")
    url = _public_url(request)
    old = ledger.state.standalone.nodes.get(member.node_id)
    kept = old.name if old is not None and old.remote == remote else ""
    folder = Folder(remote, request.get("folder") or kept or secrets.token_hex(FOLDER_BYTES), url)
    if not request.get("dry_run"):
        await _set(core, member, folder, f"{member.name} starts from remote {remote}")
    answer = describe(core, member.node_id)
    if request.get("dry_run"):
        answer["bucket"] = {
            "remote": remote,
            "folder": folder.name,
            "public_url": url or None,
            "state": "behind",
            "reason": "this is a dry run",
            "saved_apps": [],
            "unsaved_apps": [],
            "size_bytes": 0,
        }
    listed = member_list(ledger, core.identity.node_id)
    if {each.node_id for each in listed.members} != set(ledger.state.hosted[member.node_id].listed):
        answer["variables"][MEMBERS] = encode_variable(listed)
    answer["notices"] += [PUBLIC_NOTICE.format(remote=remote)] if url else []
    return answer


async def turn_off(core: NodeCore, name: str) -> Standalone:
    """Take a node's folder away. A keeper of the remote then empties it."""
    await core.ledger.read_barrier(deadline=change_deadline(core))
    member = _hosted_member(core, name)
    if member.node_id in core.ledger.state.standalone.nodes:
        await _set(core, member, None, f"{member.name} no longer starts from a bucket")
    return describe(core, member.node_id)


async def _set(core: NodeCore, member: Member, folder: Folder | None, event: str) -> None:
    deadline = change_deadline(core)
    committed = await core.ledger.propose(for_standalone(SetFolder(member.node_id, folder)), deadline=deadline)
    await core.ledger.wait_index(committed.index, deadline=deadline)
    core.events.add("standalone.changed", event)


def _hosted_member(core: NodeCore, name: str) -> Member:
    member = find_member(core, name)
    if member.node_id not in core.ledger.state.hosted:
        raise UsageError(f"{member.name} is not a hosted node of this mesh", hint="see `freecloud nodes list`")
    return member


def _public_url(request: dict[str, Any]) -> str:
    if (url := request.get("public_url")) is None:
        return ""
    if len(url) > URL_CHARS_MAX:
        raise UsageError("invalid public URL", why=f"it is longer than {URL_CHARS_MAX} characters")
    return check_url("public URL", url.strip(), bool(request.get("allow_http")))
