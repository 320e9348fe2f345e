"""Combines the volumes of a manifest. Unlike the reader of `volumes`, it does not load the YAML parser."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from pathlib import PurePosixPath

from scheduler.manifest.manifest import Manifest, Rollout, VolumeSpec


def hides(outer: VolumeSpec, inner: VolumeSpec) -> bool:
    """Return whether a volume of a process app leaves no room for another. Only `writes` can have others inside."""
    if outer.is_merged:
        return outer.path == inner.path
    return PurePosixPath(inner.path).is_relative_to(outer.path)


def with_specs(manifest: Manifest, volumes: Iterable[VolumeSpec]) -> Manifest:
    """Give a manifest these volumes. Its replica is then replaced in place, whatever `rollout` says."""
    rollout = replace(manifest.rollout, max_unavailable=Rollout().max_unavailable, max_surge=Rollout().max_surge)
    return replace(manifest, volumes=tuple(sorted(volumes, key=lambda each: each.name)), rollout=rollout)
