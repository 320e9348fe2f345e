"""`/v1/db/shards`: describe SQL table shards, pin one to chosen nodes or servers, and give up lost ones.

Its handlers are loaded on first use.
"""

from __future__ import annotations

from functools import partial

from consensus.ledger.records import Member
from daemon.api.operations import LazyHandler, Operation
from daemon.api.services import NodeHooks, Services
from daemon.cluster.stop_report import StopReport
from daemon.documents.nodes import NodeLeaving
from daemon.documents.shards import ShardPinned, Shards, ShardsForgotten
from daemon.web.validation import schema

PATH = "/v1/db/shards"
PIN = schema(("name", "holders"), name="string", holders="string[]")
FORGET = schema(shards="string[]", lost="boolean")


async def _drain_progress(services: Services, member: Member, left: NodeLeaving) -> bool:
    left["shards"] = await services.shards.left_on(member)
    return left["shards"] > 0


async def _part_time_progress(services: Services, member: Member) -> tuple[list[str], list[str]]:
    shards = await services.shards.left_on(member)
    return [f"{shards} SQL shards"] if shards else [], []


def _check_stop(services: Services, report: StopReport) -> None:
    if (cluster := services.shards.cluster()) is not None:
        cluster.check_stop(report)


async def _probe_stop(services: Services, report: StopReport) -> None:
    if (cluster := await services.shards.between_entries()) is not None:
        await cluster.probe_stop(report)


NODE_HOOKS = NodeHooks(
    check_stop=_check_stop,
    probe_stop=_probe_stop,
    drain_progress=_drain_progress,
    check_part_time=lambda services, member: services.shards.check_part_time(member),
    part_time_progress=_part_time_progress,
    check_copies=lambda services, member: services.shards.check_removal(member),
)

_handler = partial(LazyHandler, "daemon.api.sql.shards_handlers")

OPERATIONS = (
    Operation(
        "GET",
        PATH,
        "data",
        "List shards and their holders, which measure their rows; `table`, an oid, restricts the sizes to one table",
        _handler("list_shards"),
        Shards,
        query=schema(table="integer"),
    ),
    Operation(
        "POST",
        PATH + "/pin",
        "admin",
        "Restrict a named shard to some holders; an empty list unpins it",
        _handler("pin_shard"),
        ShardPinned,
        PIN,
    ),
    Operation(
        "POST",
        PATH + "/forget",
        "admin",
        "Delete the rows of shards that have no valid, reachable copy: those in `shards`, or all of them with `lost`",
        _handler("forget_shards"),
        ShardsForgotten,
        FORGET,
    ),
)
