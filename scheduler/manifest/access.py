"""Lists the access and exposure that a manifest gives its app, so that two releases can be compared. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_network
from typing import Literal, NamedTuple

from mesh.port_keys import show_port
from scheduler.manifest.app_secrets import APP_SECRETS
from scheduler.manifest.manifest import BUCKET_KEY, DATABASE, DIRECT, ENGINE, INSIDE, AppKind, Manifest
from scheduler.manifest.published import LOOPBACK_HOST, host_of, published

POSTGRES_DATABASE = "a database on the managed PostgreSQL server"


class Reach(NamedTuple):
    """A way from an app to data that may not be its own."""

    kind: Literal["app", "database", "bucket", "folder", "network"]
    name: str
    text: str  # as in `access_of`


def access_of(manifest: Manifest) -> set[str]:
    """Describe each thing that the app can reach, and each way to reach it. Equal texts stand for equal rights."""
    switches = {
        POSTGRES_DATABASE: manifest.wants_postgres,
        "scratch databases": bool(manifest.scratch_databases),
        "a URL": manifest.kind is AppKind.WEB or manifest.listening.is_kind_auto,
        "a port for other apps": manifest.kind is not AppKind.WORKER or manifest.listening.is_kind_auto,
        "`public: true`": manifest.public,
        f"`http.password: {manifest.guard.password}`": bool(manifest.guard.password),
        "`untrusted: true`": manifest.untrusted,
        "`untrusted: hosted`": manifest.hosted,
    }
    records = (f"{APP_SECRETS}{manifest.name}:", DIRECT, ENGINE, DATABASE, f"{BUCKET_KEY}{manifest.name}:")
    secrets = [
        name for name in manifest.secrets if name != APP_SECRETS + manifest.name and not name.startswith(records)
    ]
    return {
        *(text for text, is_on in switches.items() if is_on),
        *(f"the secret {name}" for name in secrets),
        *(each.text for each in data_reach(manifest)),
        *(f"the extension {name}" for name in manifest.extensions),
        *(f"the volume {volume.name}" for volume in manifest.volumes),
        *(f"the process {name}" for name, _ in manifest.processes),
        *_port_access(manifest),
        *map(domain_access, manifest.domains),
        *_container_access(manifest),
    }


def data_reach(manifest: Manifest) -> Iterator[Reach]:
    """Yield the part of an app's access that can lead to the data of others."""
    if engine := manifest.engine:  # the app's password then does not lead to its own database
        yield Reach("database", engine, f"the database {engine}")
        if manifest.is_direct:
            yield Reach("database", engine, f"`direct: true` for the database {engine}")
    elif owner := manifest.database_app:
        yield Reach("app", owner, f"the database of {owner}")
    if manifest.bucket:
        yield Reach("bucket", manifest.bucket, f"the bucket {manifest.bucket}")
    for folder in manifest.folders:
        yield Reach("folder", folder.source, f"the folder {folder.source} of {manifest.node}")
        if not folder.read_only:
            yield Reach("folder", folder.source, f"write access to {folder.source} of {manifest.node}")
    yield from (Reach("app", app, f"the service {app}") for _, app in manifest.network.uses)
    yield from (Reach("app", app, f"the password of {app}") for _, app in manifest.servers)
    if (container := manifest.container) is None:
        return
    yield from (Reach("network", name, f"a place on the network {name}") for name, _ in container.networks)
    for mount in container.mounts:
        if mount.app != manifest.name:
            yield Reach("app", mount.app, f"the volume {mount.volume} of {mount.app}")
            if not mount.read_only:
                yield Reach("app", mount.app, f"write access to the volume {mount.volume} of {mount.app}")


def loosened(before: Manifest, after: Manifest) -> set[str]:
    """Describe each way in which a release lifts the guard, the `public: false` or the `internal` of an earlier one."""
    old, new, found = before.guard, after.guard, set()
    if before.container and before.container.is_internal and not (after.container and after.container.is_internal):
        found.add("connections beyond its internal networks")
    if before.is_private and not after.is_private:
        found.add("a release without `public: false`")
    if old.password and not new.password:
        found.add("visitors without the password")
    if old.allow and not new.allow:
        found.add("visitors from any address")
    if old.allow:
        found |= {f"visitors from {item}" for item in new.allow if not covers(old.allow, item)}
    if old:
        ports = published(after).items() - published(before).items()
        found |= {f"the port {show_port(outer)} to its port {inner}" for outer, inner in ports}
        # Another app's wildcard or shorter path could take over the requests for a domain that is dropped.
        found |= {f"no rule at {name}" for name in before.domains if name not in after.domains}
    return found


def covers(allow: tuple[str, ...], item: str) -> bool:
    """Check whether one of the entries of `http.allow` admits every visitor that another entry does."""
    if item == INSIDE:
        return INSIDE in allow
    inner, ranges = ip_network(item), (ip_network(each) for each in allow if each != INSIDE)
    return any(inner.network_address in outer and inner.broadcast_address in outer for outer in ranges)


def domain_access(name: str) -> str:
    return f"the domain {name}"


def _port_access(manifest: Manifest) -> Iterator[str]:
    for key in published(manifest):
        yield f"the port {show_port(key)}"
        if (host := host_of(manifest, key)) != LOOPBACK_HOST:
            yield f"the port {show_port(key)} beyond loopback" + f", at {host}" * bool(host)


def _container_access(manifest: Manifest) -> Iterator[str]:
    if (container := manifest.container) is None:
        return
    if container.project:
        yield f"a place in the compose project {container.project}"
    for network, aliases in container.networks:
        yield from (f"the name {alias} on the network {network}" for alias in aliases)
