"""Collects the settings for running one app replica (command, limits, health check) from its manifest. No I/O."""

from __future__ import annotations

from consensus.ledger.records import Assignment, Release
from mesh.errors import FreecloudError
from scheduler.agent.health_gate import START_S_MAX
from scheduler.manifest.domain_names import sample_hosts
from scheduler.manifest.manifest import AppKind, Manifest, MemoryUse, decode_manifest
from scheduler.planning.model import shares_lease
from scheduler.runtimes.messages import HealthCheck, ReplicaPlan, RestartPolicy


def plan_of(assignment: Assignment, release: Release) -> ReplicaPlan:
    """The plan of one replica.

    Raises:
        ProtocolError, UpgradeNeeded: The manifest was written by a program that this one cannot read.
    """
    manifest = decode_manifest(release.manifest)
    health, restart = manifest.health, manifest.restart
    return ReplicaPlan(
        replica_id=assignment.replica_id,
        app=assignment.app,
        release=release.number,
        assignment_index=assignment.index,
        bundle=release.bundle,
        runtime=manifest.runtime,
        command=manifest.command,
        install=manifest.install,
        environment=manifest.env,
        secrets=manifest.secrets,
        cpu=manifest.resources.cpu,
        memory_bytes=manifest.memory_limit_bytes,
        disk_bytes=manifest.resources.disk_bytes,
        health=HealthCheck(
            path=health.path,
            interval_s=health.interval_s,
            timeout_s=health.timeout_s,
            healthy_after=health.healthy_after,
            unhealthy_after=health.unhealthy_after,
        ),
        restart=RestartPolicy(
            first_s=restart.backoff_min_s, last_s=restart.backoff_max_s, give_up_after=restart.give_up_after
        ),
        exclusive=manifest.has_lease or shares_lease(assignment),
        start_s_max=max(START_S_MAX, manifest.rollout.deadline_s),
        worker=manifest.kind is AppKind.WORKER and not manifest.listening.is_kind_auto,
        build=manifest.build,
        also_install=manifest.also_install,
        raises_versions=manifest.raises_versions and not (manifest.untrusted or manifest.hosted),  # they make no locks
        root=manifest.root,
        spa=manifest.spa,
        domains=sample_hosts(manifest.domains),
        fails_fast=manifest.fails_fast,
        stop=manifest.stop,
        packages=manifest.packages,
        request_timeout_s=manifest.http.timeout_s,
        volumes=manifest.volumes,
        uses=manifest.network.uses,
        container=manifest.container,
        container_port=manifest.network.port if manifest.container and manifest.kind is not AppKind.WORKER else 0,
        is_service=manifest.container is not None and manifest.kind is AppKind.SERVICE,
        memory_use=_memory_use(manifest),
        memory_reserved_bytes=manifest.resources.memory_reserved_bytes or 0,
        replaces=assignment.replaces,
        url_variable=manifest.url_variable,
        listening=manifest.listening,
        folders=manifest.folders,
        discards_files=manifest.discards_files,
    )


def _memory_use(manifest: Manifest) -> MemoryUse:
    """Limit every process app, because an untrusted node does not watch its free memory. A trusted one lifts that."""
    use = manifest.resources.memory_use
    return MemoryUse.LIMITED if use is MemoryUse.UNLIMITED and manifest.container is None else use


def is_exclusive(release: Release | None) -> bool:
    """Whether replicas of this release must never run twice; one that cannot be read counts: nothing of it runs."""
    try:
        return release is None or decode_manifest(release.manifest).has_lease
    except FreecloudError:
        return True
