"""The routes for the folders that machines share with apps, and their part in `status` and in changes of nodes."""

from __future__ import annotations

from functools import partial

from consensus.ledger.records import Member
from daemon.api.operations import LazyHandler, Operation
from daemon.api.services import NodeHooks, Services
from daemon.apps.projects.members import current_manifests
from daemon.documents.shares import HostShare, HostShares
from daemon.web.validation import schema

ADD = schema(("path",), path="string", writable="boolean")
REMOVE = schema(("path",), path="string", force="boolean")

_handler = partial(LazyHandler, "daemon.api.apps.shares_handlers")

OPERATIONS = (
    Operation("GET", "/v1/folders", "read", "List the folders that nodes share", _handler("listing"), HostShares),
    Operation(
        "POST",
        "/v1/folders",
        "admin",
        "Share a folder of this machine with apps; only through the node's own socket",
        _handler("add"),
        HostShare,
        ADD,
    ),
    Operation(
        "POST",
        "/v1/folders/remove",
        "admin",
        "Stop sharing a folder of this machine; only through the node's own socket",
        _handler("remove"),
        HostShare,
        REMOVE,
    ),
)


def status_warnings(services: Services) -> list[str]:
    watch = services.own_record.shares
    absent = [f"the share {path} is not available: {why}" for path, why in watch.problems.items()]
    return [watch.damage] if watch.damage else absent


def node_hooks(services: Services) -> NodeHooks:
    return NodeHooks(drain_warnings=_drain_warnings, removal_notices=_left_on)


async def _drain_warnings(services: Services, member: Member) -> list[str]:
    return _left_on(services, member)


def _left_on(services: Services, member: Member) -> list[str]:
    return [
        f"{name} runs only on {member.name}" + ", which has its folders" * bool(each.folders)
        for name, each in sorted(current_manifests(services.ledger.state).items())
        if each.node == member.name
    ]
