"""The profiles of the `timing` setting: how long a node waits before it treats silence as a failure.

A profile changes only the node's own timeouts. Heartbeats, leases and promises are the same in every profile, because
other nodes rely on them. Nodes with different profiles can therefore share a mesh.
"""

from __future__ import annotations

from dataclasses import replace

from consensus.replica.group_effects import GroupConfig
from gossip.profiles import LAN, WAN, Profile
from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Timing:
    gossip: Profile
    raft_factor: float  # multiplies Raft's default timeouts

    def apply(self, config: GroupConfig) -> GroupConfig:
        """Return a group's configuration with this profile's timeouts."""
        raft, factor = config.raft, self.raft_factor
        raft = replace(raft, election_min_s=raft.election_min_s * factor, election_max_s=raft.election_max_s * factor)
        return replace(config, raft=raft, stall_s=config.stall_s * factor)


DEFAULT = Timing(LAN, 1.0)

PATIENT = Timing(WAN, 3.0)
"""The profile for slow networks, with an election timeout of 1.5 to 3 s.

That fits within the 5 s deadline of internal proposals. A partitioned leader also steps down early enough that its
exclusive app replicas stop before the next leader stops waiting for them.
"""

TIMINGS = {"default": DEFAULT, "patient": PATIENT}
