"""Decides which mounted files get a volume for the container's changes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from daemon.apps.compose.names import file_volume
from daemon.apps.compose.plan import Facts
from daemon.apps.compose.problems import Report
from daemon.apps.compose.project import Mount, MountKind, Service

_ONLY_READ = re.compile(
    r"/etc/(nginx|caddy|traefik|haproxy|envoy|apache2|httpd|prometheus)/.*\.(conf|cfg|ya?ml|toml)"
    r"|/usr/local/(etc/haproxy|etc/php|apache2/conf)/.*|/docker-entrypoint[^/]*/.*|.*/Caddyfile|.*\.(sh|sql|template)"
)
"""Scripts, and the configuration of servers that never write it. A volume would cost them their rolling updates."""


def kept_files(service: Service, mounts: list[Mount], facts: Facts, report: Report) -> Iterator[Mount]:
    """Yield the mount of a volume for each of these files that the service may change."""
    deployed = facts.apps.get(service.app)
    shipped = deployed.container.files if deployed and deployed.container else ()
    for mount in mounts:
        if mount.kind is not MountKind.FILE or mount.read_only:
            continue
        node, volume = mount.node, file_volume(service.app, mount.target)
        has_replicas = is_scaled(service, facts)
        has_volume = any(volume in names for names in facts.volumes.values())
        is_accepted = has_replicas and (mount.target, mount.source) in shipped and not has_volume
        if is_accepted or _ONLY_READ.fullmatch(mount.target):
            what = f"{node.text()[:200]} is copied for each run, so the container's changes to it are lost"
            report.note(node.place, f"{what}; add :ro to confirm that")
        elif has_replicas:
            what = f"{service.name} has several replicas, so its changes to {node.text()[:200]} cannot be kept"
            report.refuse(node.place, node.key, what, "add :ro, or run one replica")
        else:
            yield replace(mount, kind=MountKind.KEPT_FILE, volume=volume)


def is_scaled(service: Service, facts: Facts) -> bool:
    """Check whether a service will have several replicas. Without a number in the file, it keeps its present one."""
    if "autoscale" in service.overrides:
        return True
    replicas = service.overrides.get("replicas") or service.settings.get("replicas")
    if replicas is None:
        return facts.replicas.get(service.app, 1) > 1
    return replicas.value not in ("0", "1")
