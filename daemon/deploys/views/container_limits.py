"""Describes the limits of a container for a plan, including those that its manifest does not state."""

from __future__ import annotations

from daemon.config.limits import NodeLimits
from daemon.deploys.components import AppComponents
from mesh.sizes import manifest_size
from scheduler.agent.container_launch import limits_of
from scheduler.agent.tree_size import ENTRIES_MAX
from scheduler.containers.wrapping import resource_limits
from scheduler.manifest.container_spec import ANSWER_S, BODY_BYTES, UNLIMITED, Container
from scheduler.manifest.manifest import MIB, AppKind, Manifest, MemoryUse, show_duration
from scheduler.runtimes.runtime import ResourceLimits

WHEN_FULL = ", enforced only while the node's disk is nearly full"


def describe_limits(services: AppComponents, manifest: Manifest) -> list[str]:
    """List the limits as they would be on this node."""
    return limits_on_node(manifest, services.config.limits)


def limits_on_node(manifest: Manifest, node: NodeLimits) -> list[str]:
    container, resources = manifest.container, manifest.resources
    assert container is not None
    files = f"{manifest_size(resources.disk_bytes)} and {ENTRIES_MAX} files"
    return [
        f"memory: {_memory(manifest)}",
        f"cpu: a weight of {resources.cpu:g}, which matters only while the node is busy",
        f"disk outside volumes: {files}{WHEN_FULL * container.has_soft_disk_limit}",
        *(f"volume {each.name}: {manifest_size(each.size_bytes)}{WHEN_FULL}" for each in manifest.volumes),
        f"shared memory: {manifest_size(container.shm_bytes)}",
        *(f"tmpfs {path}: {manifest_size(size)}" for path, size in container.tmpfs if size),
        *_process_limits(container, node),
        *(_request_limits(manifest, container, node) if manifest.kind is AppKind.WEB else ()),
    ]


def _memory(manifest: Manifest) -> str:
    resources = manifest.resources
    is_unlimited = resources.memory_use is MemoryUse.UNLIMITED
    limit = "what the machine can spare" if is_unlimited else manifest_size(manifest.memory_limit_bytes)
    if resources.memory_use is MemoryUse.STATED:
        return f"{limit}; {manifest_size(resources.memory_bytes)} is reserved"
    reserved_bytes = resources.memory_reserved_bytes
    return f"{limit}; at least {manifest_size(reserved_bytes)} is reserved" if reserved_bytes else limit


def _process_limits(container: Container, node: NodeLimits) -> list[str]:
    limits = limits_of(container, ResourceLimits(0.0, 0, 0, node.app_pids, node.app_descriptors))
    names, wanted = {"nofile": "open files", "nproc": "threads"}, {each.name: each for each in container.ulimits}
    lines = []
    for name, (soft, hard) in resource_limits(limits, container.ulimits).items():
        if name in names or name in wanted:
            is_lowered = name in wanted and hard != wanted[name].hard
            text = _number(soft) + f", which the app can raise to {_number(hard)}" * (soft != hard)
            lines.append(f"{names.get(name, f'ulimit {name}')}: {text}" + " (the node allows no more)" * is_lowered)
    return lines


def _request_limits(manifest: Manifest, container: Container, node: NodeLimits) -> list[str]:
    body_bytes, answer_s, default = node.http_body_mib * MIB, float(node.http_answer_s), NodeLimits()
    if container.docker_defaults:
        body_bytes = BODY_BYTES if node.http_body_mib == default.http_body_mib else body_bytes
        answer_s = ANSWER_S if node.http_answer_s == default.http_answer_s else answer_s
    return [
        f"request body at its URL: {manifest_size(manifest.http.body_bytes_max or body_bytes)}",
        f"time to respond at its URL: {show_duration(manifest.http.timeout_s or answer_s)}",
    ]


def _number(limit: int) -> str:
    return "unlimited" if limit == UNLIMITED else str(limit)
