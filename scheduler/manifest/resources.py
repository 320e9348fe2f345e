"""Reads the manifest's `resources`, and decides which of them the owner has stated. Only those are binding."""

from __future__ import annotations

from collections.abc import Container
from dataclasses import replace

from scheduler.manifest.manifest import MIB, MemoryUse, Resources
from scheduler.manifest.manifest_fields import Section, number_of
from scheduler.manifest.yaml_nodes import Scalar, mistake

KEYS = ("cpu", "memory", "memory_reserved", "disk")
AUTO = "auto"
MEMORY_BYTES_MIN, MEMORY_BYTES_MAX = 4 * MIB, 1 << 40


def read_resources(top: Section) -> Resources:
    default = Resources(memory_use=MemoryUse.UNLIMITED, is_disk_reserved=False)
    if not top.has("resources"):
        return default
    section = Section(top.node_of("resources"), "resources", KEYS)
    cpu = number_of(section.node_of("cpu"), "resources.cpu", 0.01, 256) if section.has("cpu") else default.cpu
    memory_bytes = section.size_bytes("memory", default.memory_bytes, MEMORY_BYTES_MIN, MEMORY_BYTES_MAX)
    reserved_bytes, use = _reserved_bytes(section), default.memory_use
    if section.has("memory"):
        use = MemoryUse.STATED if reserved_bytes is None else MemoryUse.LIMITED
    elif reserved_bytes is not None:
        memory_bytes = max(memory_bytes, reserved_bytes)
    if use is MemoryUse.LIMITED and (reserved_bytes or 0) > memory_bytes:
        what = "resources.memory_reserved is more than the memory limit"
        hint = "raise resources.memory, or lower resources.memory_reserved"
        raise mistake(section.node_of("memory_reserved"), what, hint=hint)
    return Resources(
        cpu=cpu,
        memory_bytes=memory_bytes,
        disk_bytes=section.size_bytes("disk", default.disk_bytes, MIB, 1 << 44),
        memory_use=use,
        memory_reserved_bytes=reserved_bytes,
        is_disk_reserved=section.has("disk"),
    )


def _reserved_bytes(section: Section) -> int | None:
    if not section.has("memory_reserved"):
        return None
    if isinstance(node := section.node_of("memory_reserved"), Scalar) and node.text.lower() == AUTO:
        return 0
    return section.size_bytes("memory_reserved", 0, MEMORY_BYTES_MIN, MEMORY_BYTES_MAX)


def as_detected(resources: Resources, stated: Container[str]) -> Resources:
    """Treat the sizes that detection chose like defaults. `stated` has the keys that the owner has set since."""
    if "resources.memory" not in stated:
        resources = replace(resources, memory_use=MemoryUse.UNLIMITED)
    return resources if "resources.disk" in stated else replace(resources, is_disk_reserved=False)
