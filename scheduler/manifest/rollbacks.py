"""Changes the manifest of an earlier release so that a rollback to it neither widens access nor drops data. No I/O.

Each function takes the `target` of the rollback and the release that the app leaves. `with_stored` then turns the
differences into stored settings, so that the next release inherits them.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from mesh.port_keys import is_udp
from scheduler.manifest.access import covers
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.flat_yaml import unflatten
from scheduler.manifest.found_volumes import overlaps
from scheduler.manifest.manifest import BUCKET_KEY, DATABASE, DIRECT, AppKind, Guard, Manifest, VolumeSpec
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.published import LOOPBACK_HOST, host_of, published, without_ports
from scheduler.manifest.settings import settings_of
from scheduler.manifest.volume_specs import hides, with_specs


def with_access_of(target: Manifest, current: Manifest) -> Manifest:
    """Let in no visitor and no node that the current release keeps out."""
    manifest = replace(
        target,
        public=target.public and current.public,
        is_private=target.is_private or current.is_private,
        domains=_domains(target, current),
        untrusted=target.untrusted and current.untrusted,
        hosted=(target.hosted or target.untrusted) and current.hosted,
    )
    if target.kind is AppKind.WEB:
        manifest = replace(manifest, guard=_stricter(target.guard, current.guard))
    if not current.is_direct:
        manifest = replace(manifest, secrets=tuple(each for each in manifest.secrets if not each.startswith(DIRECT)))
    for key in published(target):
        manifest = _with_port_of(manifest, current, key)
    return manifest


def _domains(target: Manifest, current: Manifest) -> tuple[str, ...]:
    """Bring back the target's domains only in place of the current ones, as after a renaming."""
    common = tuple(name for name in target.domains if name in current.domains)
    return target.domains if current.domains and not common else common


def _stricter(target: Guard, current: Guard) -> Guard:
    is_within = bool(target.allow) and all(covers(current.allow, item) for item in target.allow)
    allow = target.allow if is_within or not current.allow else current.allow
    return Guard(allow, current.password or target.password)


def _with_port_of(target: Manifest, current: Manifest, key: int) -> Manifest:
    """Keep a published port only as far open as it is now, or as the one whose place it takes."""
    leads_to, host = _destination(target, key), host_of(target, key)
    alike = [each for each in published(current) if _destination(current, each) == leads_to]
    present = [key] if key in alike else [each for each in alike if each not in published(target)]
    hosts = [host_of(current, each) for each in present]
    if host in hosts or "" in hosts or (hosts and host == LOOPBACK_HOST):
        return target
    if not hosts or (container := target.container) is None:
        return without_ports(target, {key})
    loopback, fixed = set(container.loopback_ports), dict(container.port_hosts)
    if hosts[0] == LOOPBACK_HOST:
        loopback.add(key)
        fixed.pop(key, None)
    else:
        fixed[key] = hosts[0]
    container = replace(container, loopback_ports=tuple(sorted(loopback)), port_hosts=tuple(sorted(fixed.items())))
    return replace(target, container=container)


def _destination(manifest: Manifest, key: int) -> tuple[bool, int]:
    """Return whether a published port is UDP, and the app's port that it leads to; 0 for its main one."""
    inner = published(manifest)[key]
    if is_udp(key):
        return True, inner
    return False, 0 if manifest.container is None or inner == manifest.network.port else inner


def with_database_of(target: Manifest, current: Manifest) -> Manifest:
    """Use the current release's database, if it has one."""
    if not current.database_app or (target.database_app, target.engine) == (current.database_app, current.engine):
        return target
    others = [name for name in target.secrets if not name.startswith(DATABASE)]
    taken = [name for name in current.secrets if name.startswith(DATABASE)]
    if not target.hosted:
        taken = [name for name in taken if not name.startswith(DIRECT)]
    return replace(
        target,
        secrets=(*others, *taken),
        wants_postgres=current.wants_postgres,
        extensions=current.extensions,
        locale=current.locale,
        scratch_databases=current.scratch_databases,
    )


def with_stores_of(target: Manifest, current: Manifest) -> Manifest:
    """Use the current release's bucket, servers and shared folders, where it has any."""
    manifest = target
    if current.bucket and current.bucket != target.bucket:
        others = [name for name in target.secrets if not name.startswith(BUCKET_KEY)]
        taken = [name for name in current.secrets if name.startswith(BUCKET_KEY)]
        manifest = replace(manifest, secrets=(*others, *taken))
    servers = dict(target.servers) | dict(current.servers)
    if servers != dict(target.servers):
        uses = {host: app for host, app in target.network.uses if host not in dict(target.servers).values()}
        uses |= {app: app for app in servers.values()}
        network = replace(manifest.network, uses=tuple(sorted(uses.items())))
        manifest = replace(manifest, servers=tuple(servers.items()), network=network)
    if current.folders and (target.container is None) == (current.container is None):
        # A folder that both releases mount stays where the earlier code looks for it.
        paths = {each.source: each.path for each in target.folders}
        folders = {}
        for each in current.folders:
            path = paths.get(each.source, each.path)
            folders[path] = replace(each, path=path)
        manifest = replace(manifest, folders=tuple(folders[path] for path in sorted(folders)), node=current.node)
    return manifest


def with_volumes_of(target: Manifest, current: Manifest) -> Manifest:
    """Keep every volume of the current release, and bring back those of the target that they leave room for."""
    earlier, volumes = {each.name: each for each in target.volumes}, list(current.volumes)
    is_same_kind = (target.container is None) == (current.container is None)
    for index, spec in enumerate(volumes):
        if (old := earlier.get(spec.name)) is None:
            continue
        others = [each for each in volumes if each.name != spec.name]
        has_moved = old.path != spec.path and old.is_file == spec.is_file
        if not is_same_kind:
            volumes[index] = old
        elif has_moved and not _collides(target, old, others):  # the earlier code looks for it at the earlier path
            volumes[index] = replace(spec, path=old.path, is_merged=old.is_merged)
    manifest = _with_mounts_of(target, current)
    mounted = [] if manifest.container is None else [each.path for each in manifest.container.mounts]
    for old in target.volumes:
        is_covered = target.container is None and any(overlaps(old.path, each.path) for each in current.volumes)
        if not is_covered and not _collides(target, old, volumes) and old.path not in mounted:
            volumes.append(old)
    return _with_volumes(manifest, volumes, current)


def with_added_volumes(target: Manifest, current: Manifest, added: Iterable[VolumeSpec]) -> Manifest:
    """Keep the target's volumes, and add these of the current release where there is room for them."""
    if (target.container is None) != (current.container is None):
        return target
    mounted = [] if target.container is None else [each.path for each in target.container.mounts]
    new = [each for each in added if not _collides(target, each, target.volumes) and each.path not in mounted]
    return _with_volumes(target, [*target.volumes, *new], current) if new else target


def _collides(manifest: Manifest, spec: VolumeSpec, others: Iterable[VolumeSpec]) -> bool:
    for other in others:
        if other.name == spec.name or (spec.path and other.path == spec.path):
            return True
        if manifest.container is None and (hides(spec, other) or hides(other, spec)):
            return True
    return False


def _with_mounts_of(target: Manifest, current: Manifest) -> Manifest:
    """Keep the volumes of other apps that the current release mounts."""
    if target.container is None or current.container is None:
        return target
    known = {(each.app, each.volume) for each in target.container.mounts}
    added = [each for each in current.container.mounts if each.app != current.name]
    added = [each for each in added if (each.app, each.volume) not in known]
    taken = {each.path for each in current.volumes} - {each.path for each in target.volumes}
    taken |= {each.path for each in added}
    mounts = [*(each for each in target.container.mounts if each.path not in taken), *added]
    if set(mounts) == set(target.container.mounts):
        return target
    container = replace(target.container, mounts=tuple(sorted(mounts, key=lambda each: each.path)))
    return replace(target, container=container)


def _with_volumes(target: Manifest, volumes: list[VolumeSpec], current: Manifest) -> Manifest:
    """Give a manifest these volumes, and the single replica that they need."""
    if set(volumes) == set(target.volumes):
        return target
    failover_s = current.failover_s if current.volumes else target.failover_s
    manifest = with_specs(target, [replace(each, failover_s=failover_s) for each in volumes])
    if manifest.autoscale is not None and manifest.autoscale.max > 1:
        manifest = replace(manifest, autoscale=current.autoscale)
    return replace(manifest, replicas=min(manifest.replicas, 1), discards_files=False)


def kept_keys(target: Manifest, changed: Manifest) -> list[str]:
    """List the settings in which the changed manifest differs from the target."""
    old, new = settings_of(target), settings_of(changed)
    return [key for key in old | new if old.get(key) != new.get(key)]


def with_stored(target: Manifest, changed: Manifest) -> Manifest:
    """Record the differences as stored settings. Found volumes are left out, because releases inherit them anyway."""
    old, new = _without_found(target), _without_found(changed)
    values, stored = settings_of(new), dict(changed.stored)
    for key in kept_keys(old, new):
        stored[key] = values.get(key)
    if changed.replicas != target.replicas:
        stored["replicas"] = None
    return replace(changed, stored=tuple(sorted(stored.items())))


def _without_found(manifest: Manifest) -> Manifest:
    return replace(manifest, volumes=tuple(each for each in manifest.volumes if not each.is_found))


def check_consistent(manifest: Manifest, written: str) -> None:
    """Raise ManifestError if the stored settings contradict a release's app.yaml."""
    parse(combined_text(manifest, written))


def combined_text(manifest: Manifest, written: str) -> str:
    """Return a release's app.yaml with its stored settings applied."""
    flat = {**AppYaml(written).settings, **dict(manifest.stored)}
    return unflatten(manifest.name, {key: value for key, value in flat.items() if value is not None})
