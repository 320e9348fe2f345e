"""How apps can be confined on this machine: looked for while the rest of `daemon.startup.app_wiring` is loaded."""

from __future__ import annotations

import trio

from daemon.config.config import Config
from daemon.config.home import Home
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.runtimes.cgroups import ControlGroups, find_control_groups
from scheduler.runtimes.sandbox import SandboxLevel
from scheduler.runtimes.sandbox_probe import SandboxProbeResult, probe_ladder
from scheduler.runtimes.sandbox_report import SandboxReport, explain, inspect_machine


@dataclass(frozen=True, slots=True)
class Confinement:
    """What was found."""

    groups: ControlGroups
    probed: SandboxProbeResult
    report: SandboxReport


async def find_confinement(config: Config, home: Home, node_id: NodeId) -> Confinement:
    """Try it out: a fifth of a second, in other processes."""
    groups = await trio.to_thread.run_sync(find_control_groups, node_id)
    only = None if config.sandbox == "auto" else SandboxLevel(config.sandbox)
    probed = await probe_ladder(
        home.apps,
        seed=node_id,
        groups=groups,
        only=only,
        unsandboxed=config.unsandboxed,
    )
    machine = await trio.to_thread.run_sync(inspect_machine, home.root)
    return Confinement(groups, probed, explain(probed, machine, only=only, groups=groups))
