"""The handlers of the routes in `daemon.api.apps.shares`."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import trio

from daemon.api.apps.shares import ADD, REMOVE
from daemon.api.body import json_of
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.apps.projects.members import current_manifests
from daemon.documents.shares import HostShare, HostShares
from daemon.local import share_edits
from daemon.web.auth import OWNER
from gossip.record import SharedFolder
from mesh.errors import ConflictError, RefusedError, UnavailableError
from scheduler.shares.choice import share_of
from scheduler.shares.table import read_shares

DISK_S, PUBLISH_S, POLL_S = 20.0, 5.0, 0.02


async def listing(call: Call) -> HostShares:
    services = call.services
    known = sorted(services.scheduler.shares().items())
    documents = [_document(services, node, each) for node, shares in known for each in shares or ()]
    return {"node": _own_name(services), "shares": documents}


async def add(call: Call) -> HostShare:
    _require_owner(call)
    wanted, services = await json_of(call, ADD), call.services
    home, watch = services.home.root, services.own_record.shares
    share = await _on_disk(partial(share_edits.new_share, home, wanted["path"], writable=bool(wanted.get("writable"))))
    warnings = await _on_disk(partial(share_edits.check_programs, share))
    async with watch.editing:
        await _on_disk(partial(share_edits.take_from_root, home, share))
        await trio.to_thread.run_sync(share_edits.add_share, home, share)
        await _publish(services)
    services.events.add("share.added", f"{share.path} is shared {'writable' if share.writable else 'read-only'}")
    offered = SharedFolder(share.path, share.writable, share.path not in watch.problems)
    return {**_document(services, _own_name(services), offered), "warnings": warnings}


async def remove(call: Call) -> HostShare:
    _require_owner(call)
    wanted, services = await json_of(call, REMOVE), call.services
    home, watch = services.home.root, services.own_record.shares
    async with watch.editing:
        shares = await trio.to_thread.run_sync(read_shares, home)
        share = await _on_disk(partial(share_edits.named_share, shares, wanted["path"]))
        offered = SharedFolder(share.path, share.writable, share.path not in watch.problems)
        document = _document(services, _own_name(services), offered)
        if document["apps"] and not wanted.get("force"):
            why = f"it is mounted by {', '.join(document['apps'])}"
            hint = "remove those mounts first, or add --force to take the folder from the apps"
            raise ConflictError(f"cannot stop sharing {share.path}", why=why, hint=hint, code="folder.in-use")
        await trio.to_thread.run_sync(share_edits.write_shares, home, [each for each in shares if each != share])
        await _publish(services)
    services.events.add("share.removed", f"{share.path} is no longer shared")
    return document


def _require_owner(call: Call) -> None:
    if call.principal != OWNER:
        why = "only the owner of a machine decides what it shares, and no token can"
        hint = "run the command on that machine, as the user of its node"
        raise RefusedError("cannot change the shares of this node", why=why, hint=hint, code="folder.owner")


async def _on_disk[T](look: Callable[[], T]) -> T:
    with trio.move_on_after(DISK_S):
        return await trio.to_thread.run_sync(look, abandon_on_cancel=True)
    raise UnavailableError(f"the folder's disk did not answer within {DISK_S:g} s")


async def _publish(services: Services) -> None:
    """Wait until this node's gossip record has the change, so that a deploy which follows at once sees it."""
    watch = services.own_record.shares
    await watch.refresh()
    with trio.move_on_after(PUBLISH_S):
        while services.scheduler.shares().get(_own_name(services)) != watch.offered:  # noqa: ASYNC110 - it has no event
            await trio.sleep(POLL_S)


def _own_name(services: Services) -> str:
    return services.ledger.state.members[services.identity.node_id].name


def _document(services: Services, node: str, share: SharedFolder) -> HostShare:
    shares = [share, *(each for each in services.scheduler.shares().get(node) or () if each.path != share.path)]
    apps = [
        name
        for name, manifest in sorted(current_manifests(services.ledger.state).items())
        if manifest.node == node and any(share_of(each.source, shares) is share for each in manifest.folders)
    ]
    return {"node": node, "path": share.path, "writable": share.writable, "present": share.is_present, "apps": apps}
