"""The address of a restic repository, as the tools that read and write snapshots receive it."""

from __future__ import annotations

from dataclasses import field

from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Repository:
    """A restic repository that this node serves on loopback while one job runs."""

    url: str = field(repr=False)  # for RESTIC_REPOSITORY; it contains the job's password, so it is never an argument
    port: int
    exists: bool  # false until `restic init` has run
