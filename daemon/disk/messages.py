"""The requests with which a node has another measure or prune its disk."""

from __future__ import annotations

from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec

DISK = Codec()


@DISK.message("disk.measure")
@dataclass(frozen=True, slots=True)
class Measure:
    pass


@dataclass(frozen=True, slots=True)
class DataDisk:
    directory: str
    size_bytes: int
    free_bytes: int
    used_bytes: int


@DISK.message("disk.measured")
@dataclass(frozen=True, slots=True)
class Measured:
    size_bytes: int
    free_bytes: int
    kinds: tuple[tuple[str, int], ...]
    prunable_bytes: int
    prunable_all_bytes: int
    is_complete: bool
    warnings: tuple[str, ...]
    data_disk: DataDisk | None = added(31, None)


@DISK.message("disk.prune")
@dataclass(frozen=True, slots=True)
class Prune:
    everything: bool  # also what only a rollback to an older release would use


@DISK.message("disk.pruned")
@dataclass(frozen=True, slots=True)
class Pruned:
    freed_bytes: int
    warnings: tuple[str, ...]


MEASURE = Method("disk.measure", Measure, Measured, DISK, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
PRUNE = Method("disk.prune", Prune, Pruned, DISK, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
