"""Reports an app's autoscaling settings, load and recent scaling decisions, for `apps show` and `apps why`."""

from __future__ import annotations

from daemon.apps.autoscaling.messages import ReadStatus, StatusReply, call_leader
from daemon.apps.autoscaling.settings import autoscale_settings
from daemon.base.clock import when
from daemon.cluster.core import NodeCore
from daemon.documents.apps import AppReasons, Autoscaler
from mesh.errors import FreecloudError
from mesh.sizes import manifest_size
from scheduler.autoscaling.signals import Reading, Signal, describe, show_cooldown
from scheduler.manifest.manifest import Manifest

STATUS_S = 1.0


async def read_autoscaler(core: NodeCore, app: str) -> Autoscaler:
    """Return the recorded changes of an app, with the leader's current signals if it responds."""
    return _document(core, app, await _read_status(core, app))


async def explain(core: NodeCore, app: str, manifest: Manifest, reasons: AppReasons) -> AppReasons:
    """Add the settings, the signals and each change to the explanation of an autoscaled app."""
    settings = manifest.autoscale
    assert settings is not None
    status = await _read_status(core, app)
    document = _document(core, app, status)
    added = [
        f"{settings.min} to {settings.max} replicas, cooldown {show_cooldown(settings)}",
        *(_signal_line(reading, manifest) for reading in status.readings),
        *status.notes,
        *(f"{each['at']} {each['before']} to {each['after']}: {each['reason']}" for each in document["changes"]),
    ]
    return {
        "lines": [*reasons["lines"], *(f"autoscale: {line}" for line in added)],
        "scores": reasons["scores"],
        "autoscale": autoscale_settings(settings),
        "autoscaler": document,
    }


async def _read_status(core: NodeCore, app: str) -> StatusReply:
    leader = core.ledger.leader
    if leader is None:
        return StatusReply((), ("the number of replicas cannot change while the mesh has no leader",))
    try:
        return await call_leader(core.peers, leader, ReadStatus(app), StatusReply, STATUS_S)
    except FreecloudError as error:
        return StatusReply((), (f"cannot read the signals from the leader: {error.what}",))


def _document(core: NodeCore, app: str, status: StatusReply) -> Autoscaler:
    return {
        "signals": [
            {
                "name": each.signal.value,
                "value": None if each.value is None else round(each.value, 2),
                "target": each.target,
                "replicas": each.replicas,
            }
            for each in status.readings
        ],
        "notes": list(status.notes),
        "changes": [
            {"at": when(each.time_ms), "before": each.before, "after": each.after, "reason": each.reason}
            for each in reversed(core.ledger.state.autoscale.changes(app))
        ],
    }


def _signal_line(reading: Reading, manifest: Manifest) -> str:
    text = describe(reading)
    if reading.replicas is None:
        return text
    base = {
        Signal.REQUESTS: "",
        Signal.CPU: f", where 100% is {manifest.resources.cpu:g} CPU",
        Signal.MEMORY: f", where 100% is {manifest_size(manifest.memory_limit_bytes)}",
    }
    return f"{text}{base[reading.signal]}; recommends {reading.replicas} replica{'s' * (reading.replicas != 1)}"
