"""Begins the conversion of a new app's volumes before its first run, which spares it a snapshot and a restart."""

from __future__ import annotations

import logging
import secrets
from dataclasses import replace

from consensus.ledger.features.volume_records import BeginOperation, for_volumes
from daemon.apps.volumes.context import LEDGER_S
from daemon.apps.volumes.warnings import current_view
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler.planning.model import ClusterView
from scheduler.planning.volumes import concerns_replication

logger = logging.getLogger(__name__)


async def begin_first_conversion(core: NodeCore, app: str) -> None:
    """Propose the conversion of volumes that this node has just created, if they want replication and can have it."""
    view = current_view(core)
    record = view.volumes.get(app)
    if record is None or record.node != core.identity.node_id or not concerns_replication(view, record):
        return
    from scheduler.planning.conversion import first_conversion

    if (operation := first_conversion(_with_own_probe(view, record.node), record, secrets.token_hex(8))) is None:
        return
    try:
        entry = for_volumes(BeginOperation(app, record.epoch, operation))
        await core.ledger.propose(entry, deadline=deadline_in(LEDGER_S))
        await core.ledger.read_barrier(deadline=deadline_in(LEDGER_S))
    except FreecloudError as error:
        logger.warning("%s starts on plain folders, which are converted after its rollout: %s", app, error)


def _with_own_probe(view: ClusterView, me: NodeId) -> ClusterView:
    """Add whether this node can mount. After a mesh's first such release, its gossip record says so only later."""
    from scheduler.volumes.filesystem.probe import why_no_mount

    facts = view.facts(me)
    if facts.record is None:
        return view
    probed = replace(facts, record=replace(facts.record, why_no_mount=why_no_mount()))
    return replace(view, gossip={**view.gossip, me: probed})
