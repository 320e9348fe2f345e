"""Asks the nodes to measure or prune their disks, and adds the unused images of the mesh's store."""

from __future__ import annotations

from collections.abc import Iterable

import trio

from consensus.ledger.records import Member
from daemon.api.body import json_of
from daemon.api.cluster import disk
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.apps.images.retention import Marker
from daemon.apps.images.sweeper import Sweeper
from daemon.base.clock import deadline_in
from daemon.base.sizes import format_size
from daemon.cluster.member_status import find_member, observed
from daemon.disk.messages import MEASURE, PRUNE, Measure, Measured, Prune
from daemon.documents.disk import DiskPruned, DiskUsage, NodeDisk, UnansweredNode
from mesh.errors import DeadlineError, FreecloudError, OutcomeUnknown, UnavailableError
from mesh.rpc.server import Method

MEASURE_S, PRUNE_S, IMAGES_S = 70.0, 300.0, 10.0
NODES_AT_ONCE = 32


async def measure(call: Call) -> DiskUsage:
    services = call.services
    answers, unanswered = await _ask(services, call.query("node"), MEASURE, Measure(), MEASURE_S)
    usage: DiskUsage = {
        "nodes": [_document(name, answer) for name, answer in answers],
        "unanswered": unanswered,
        "prunable_image_bytes": 0,
        "prunable_all_image_bytes": 0,
        "warnings": [],
    }
    try:
        with trio.fail_after(IMAGES_S):
            sweeper = _sweeper(services)
            sweep = (await sweeper.survey(prune=True)).sweep
            usage["prunable_image_bytes"] = _size((await sweeper.spare_releases(sweep)).delete)
            usage["prunable_all_image_bytes"] = _size(sweep.delete)
    except (FreecloudError, trio.TooSlowError) as error:
        usage["warnings"].append(f"unused images are not counted: {str(error) or 'timed out'}")
    return usage


async def prune(call: Call) -> DiskPruned:
    services, wanted = call.services, await json_of(call, disk.PRUNE)
    node, everything = wanted.get("node") or "", bool(wanted.get("all"))
    answers, unanswered = await _ask(services, node, PRUNE, Prune(everything), PRUNE_S)
    pruned: DiskPruned = {
        "nodes": [
            {"node": name, "freed_bytes": answer.freed_bytes, "warnings": list(answer.warnings)}
            for name, answer in answers
        ],
        "unanswered": unanswered,
        "image_bytes": 0,
        "warnings": [],
    }
    try:  # after the nodes, because this needs a quorum that can write
        sweeper = _sweeper(services)
        sweep = (await sweeper.survey(prune=True)).sweep
        pruned["image_bytes"] = _size(await sweeper.apply(sweep if everything else await sweeper.spare_releases(sweep)))
    except FreecloudError as error:
        pruned["warnings"].append(f"unused images were not deleted: {error}")
    if freed_bytes := pruned["image_bytes"] + sum(answer.freed_bytes for _, answer in answers):
        services.events.add("disk.pruned", f"pruned {format_size(freed_bytes)} of caches and unused images")
    return pruned


async def _ask[Request, Response](
    services: Services, node: str, method: Method[Request, Response], request: Request, wait_s: float
) -> tuple[list[tuple[str, Response]], list[UnansweredNode]]:
    """Call the named node, or all. Return the answers and the other nodes, both by name."""
    members = [find_member(services, node)] if node else list(services.ledger.state.active_members().values())
    answers: dict[str, Response] = {}
    unanswered: list[UnansweredNode] = []
    limiter, deadline = trio.CapacityLimiter(NODES_AT_ONCE), deadline_in(wait_s)

    async def ask(member: Member) -> None:
        try:
            async with limiter:
                answers[member.name] = await services.peers.call(member.node_id, method, request, deadline=deadline)
        except (UnavailableError, DeadlineError, OutcomeUnknown) as error:
            unanswered.append({"node": member.name, "reason": "unreachable", "text": str(error)})
        except FreecloudError as error:
            unanswered.append({"node": member.name, "reason": "failed", "text": str(error)})

    async with trio.open_nursery() as nursery:
        for member in members:
            if (obstacle := _obstacle(services, member)) is None:
                nursery.start_soon(ask, member)
            else:
                unanswered.append(obstacle)
    return [(name, answers[name]) for name in sorted(answers)], sorted(unanswered, key=lambda each: each["node"])


def _obstacle(services: Services, member: Member) -> UnansweredNode | None:
    if member.node_id == services.identity.node_id:
        return None
    if not member.trusted:
        return {"node": member.name, "reason": "untrusted", "text": "it is an untrusted node"}
    seen = observed(services, member.node_id)
    if seen.state in ("down", "left"):
        return {"node": member.name, "reason": "unreachable", "text": "it is down"}
    return None


def _document(name: str, measured: Measured) -> NodeDisk:
    document: NodeDisk = {
        "node": name,
        "size_bytes": measured.size_bytes,
        "free_bytes": measured.free_bytes,
        "used_bytes": sum(size_bytes for _, size_bytes in measured.kinds),
        "kinds": [{"kind": kind, "size_bytes": size_bytes} for kind, size_bytes in measured.kinds],
        "prunable_bytes": measured.prunable_bytes,
        "prunable_all_bytes": measured.prunable_all_bytes,
        "complete": measured.is_complete,
        "warnings": list(measured.warnings),
    }
    if (data := measured.data_disk) is not None:
        document["data_disk"] = {
            "directory": data.directory,
            "size_bytes": data.size_bytes,
            "free_bytes": data.free_bytes,
            "used_bytes": data.used_bytes,
        }
    return document


def _sweeper(services: Services) -> Sweeper:
    return Sweeper(services.images.store, services.ledger, services.leaders_clock.now_ms, services.checkpoints.images)


def _size(markers: Iterable[Marker]) -> int:
    return sum(marker.size_bytes for marker in markers)
