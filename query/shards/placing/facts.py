"""The input to shard placement: the replicated shard state and the candidate servers, as one node sees them now."""

from __future__ import annotations

from collections.abc import Mapping

from mesh.dataclass import dataclass
from query.shards.shard_map import INSTANCE_PREFIX, ShardMap

FULL = 3 / 4
"""The buffer counts as full at this share of its limit, because larger transactions are refused before it is."""

FILLING = 1 / 32
"""From this share on, the leader polls more often."""

SILENT = "it does not answer"
"""The leader records a problem that starts with this for a holder whose polls fail, so that all nodes know."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A server that could store shards: a trusted node, or an external PostgreSQL server attached for that purpose."""

    id: str
    name: str
    capacity: int  # MiB: a node's space apart from its shards, or an instance's size; 0: not known yet
    zone: str = ""
    is_eligible: bool = True  # False: it may not vote, so it gets no shards
    takes: bool = True  # False: its disk is full
    is_draining: bool = False
    is_detaching: bool = False
    absent_s: float | None = None  # for how long gossip has known it to be down or stopped
    is_restarting: bool = False  # it announced its absence
    boot: bytes = b""  # changes with each start of the node
    is_part_time: bool = False  # it keeps extra copies, and is not eligible
    is_rationed: bool = False  # its link's relay is near a traffic allowance

    @property
    def is_node(self) -> bool:
        return not self.id.startswith(INSTANCE_PREFIX)


@dataclass(frozen=True, slots=True)
class Facts:
    map: ShardMap
    index: int  # of the store
    changed_at: int  # the last entry that changed the catalog or a sharded table
    oldest_marks: Mapping[int, int]  # for each shard with marks, the entry of its oldest
    marks: int
    buffer_bytes: int
    buffer_bytes_max: int
    candidates: Mapping[str, Candidate]  # a holder that is missing here was removed
    has_tables: bool = True  # False: all sharded tables have been dropped

    @property
    def fill(self) -> float:
        return self.buffer_bytes / self.buffer_bytes_max

    def name(self, holder: str) -> str:
        return self.candidates[holder].name if holder in self.candidates else holder

    def part_time(self) -> list[str]:
        return [one.id for one in self.candidates.values() if one.is_part_time]

    def usable(self) -> list[Candidate]:
        """Return the candidates that may store shards, whether or not they are reachable."""
        staying = [one for one in self.candidates.values() if not (one.is_detaching or one.is_part_time)]
        return [one for one in staying if one.is_eligible] or staying
