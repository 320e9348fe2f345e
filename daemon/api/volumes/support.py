"""Checks whether this node can mount replicated volumes, for `freecloud doctor`."""

from __future__ import annotations

import os

import trio

from daemon.api.operations import Call
from daemon.apps.images.setup_steps import setup_steps
from daemon.apps.volumes.warnings import current_view, requires_replication
from daemon.documents.volumes import ReplicationSupport
from scheduler.volumes.filesystem import probe


async def check_replication(call: Call) -> ReplicationSupport:
    found = await trio.to_thread.run_sync(probe.problems)
    view, me = current_view(call.services), call.services.identity.node_id
    needing = []
    for app, record in sorted(view.volumes.items()):
        has_store = record.replication is not None and record.replication.member_on(me) is not None
        is_home = record.node == me
        if (is_home and has_store) or ((is_home or has_store) and requires_replication(view, record)):
            needing.append(app)
    return {"steps": setup_steps(found, {}, has_init=True, is_root=os.geteuid() == 0), "needed_by": needing}
