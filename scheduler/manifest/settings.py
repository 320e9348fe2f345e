"""A manifest as a flat list of settings, such as `resources.memory`, and the differences between two releases.

Each value is written as `freecloud apps set` takes it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from mesh.dataclass import dataclass
from mesh.sizes import manifest_size
from scheduler.manifest.container_spec import Container, Dockerfile
from scheduler.manifest.listening_spec import AUTO
from scheduler.manifest.manifest import (
    DEFAULT_PORT,
    POSTGRES,
    AppKind,
    Autoscaling,
    CronJob,
    Manifest,
    Pairs,
    Resources,
    VolumeSpec,
    show_duration,
)
from scheduler.manifest.masking import masked_setting
from scheduler.manifest.published import host_of, published, show_published
from scheduler.manifest.servers import SERVERS

VARIABLE = "env."
"""Begins the key of a variable, whose value not every caller may see."""

VALUE_CHARACTERS_MAX = 200

DIGEST, DIGEST_CHARACTERS = "digest.", len("sha256:") + 12
"""The prefix of the change of an image, which is no setting, and the length of its abbreviation."""
"""A longer value is shortened in a sentence."""


@dataclass(frozen=True, slots=True)
class Change:
    """A setting that differs between two releases. None stands for a setting that is absent."""

    key: str
    old: str | None
    new: str | None

    def masked(self) -> Change:
        """Return the change as it may be shown."""
        return Change(self.key, *(value and masked_setting(self.key, value) for value in (self.old, self.new)))

    def __str__(self) -> str:
        if self.key.startswith(DIGEST):
            old, new = (digest and digest[:DIGEST_CHARACTERS] for digest in (self.old, self.new))
            return f"{self.key}: {_shown(old)} -> {_shown(new)}"
        masked = self.masked()
        if masked.old == masked.new:
            return f"{self.key}: changed"
        return f"{self.key}: {_shown(masked.old)} -> {_shown(masked.new)}"


def settings_of(manifest: Manifest) -> dict[str, str]:
    """Return the settings, including defaults. `replicas` is left out, because it belongs to the app."""
    found = _running(manifest) | _attached(manifest) | _placement(manifest) | _lifecycle(manifest)
    named = {"env": manifest.env, "versions": manifest.packages.versions, "constraints": manifest.constraints}
    pairs = {f"{section}.{name}": value for section, each in named.items() for name, value in each}
    if manifest.container is not None:
        found |= _container(manifest, manifest.container)
    return {key: value for key, value in found.items() if value} | pairs


def changes_between(before: Manifest, after: Manifest, replicas: int | None) -> list[Change]:
    """List the settings that differ. `replicas` is the number that the app had before, if it is known."""
    old, new = settings_of(before), settings_of(after)
    if after.replicas_set:
        old["replicas"], new["replicas"] = str(before.replicas if replicas is None else replicas), str(after.replicas)
    if before.container is not None and after.container is not None:
        if after.container.images:
            old, new = old | _digests(before.container), new | _digests(after.container)
        elif "port" not in after.container.named and "port" in old and "port" in new:
            new["port"] = old["port"]  # a plan does not know the image, which decides
    return [Change(key, old.get(key), new.get(key)) for key in old | new if old.get(key) != new.get(key)]


def _digests(container: Container) -> dict[str, str]:
    return {f"{DIGEST}{image.architecture}": image.digest for image in container.images}


def _running(manifest: Manifest) -> dict[str, str]:
    resources, http, reserved = manifest.resources, manifest.http, manifest.resources.memory_reserved_bytes
    processes = ", ".join(f"{name}: {value}" for name, value in manifest.processes)
    return {
        "kind": AUTO if manifest.listening.is_kind_auto else manifest.kind.value,
        "listen": str(manifest.listening.port or AUTO) if manifest.listening.is_followed else "",
        "runtime": manifest.runtime,
        "command": manifest.command,
        "install": manifest.install,
        "also_install": ", ".join(manifest.also_install),
        "raise_versions": "true" * manifest.raises_versions,
        "build": manifest.build,
        "release_command": manifest.release_command,
        "root": manifest.root,
        "spa": _flag(manifest.spa),
        "packages": ", ".join(_package(name, wanted) for name, wanted in manifest.packages.listed),
        "resources.cpu": _number(resources.cpu),
        "resources.memory": manifest_size(resources.memory_bytes) if _has_memory_size(manifest) else "",
        "resources.memory_reserved": "" if reserved is None else manifest_size(reserved) if reserved else "auto",
        "resources.disk": manifest_size(resources.disk_bytes),
        "public": _flag(manifest.public) if manifest.public or manifest.is_private else "",
        "domains": ", ".join(manifest.domains),
        "url_variable": manifest.url_variable,
        "sticky": _flag(http.sticky),
        "http.timeout": show_duration(http.timeout_s) if http.timeout_s else "",
        "http.max_body": manifest_size(http.body_bytes_max) if http.body_bytes_max else "",
        "http.allow": ", ".join(manifest.guard.allow),
        "http.password": manifest.guard.password,
        "http.keep_path": "true" * manifest.keeps_path,
        "processes": f"{{{processes}}}" if processes else "",
        "cron": f"[{', '.join(map(_job, manifest.cron))}]" if manifest.cron else "",
    }


def _has_memory_size(manifest: Manifest) -> bool:
    """Return whether `resources.memory` is more than a default that limits nothing."""
    resources = manifest.resources
    if resources.has_memory_limit or manifest.untrusted or manifest.hosted:
        return True
    return resources.memory_bytes not in (Resources().memory_bytes, resources.memory_reserved_bytes)


def _attached(manifest: Manifest) -> dict[str, str]:
    database = "true" if manifest.has_database else manifest.database_app
    network, engine = manifest.network, POSTGRES if manifest.wants_postgres else manifest.engine
    servers = dict(manifest.servers)
    options = ", direct: true" * manifest.is_direct
    options += f", locale: {manifest.locale}" * bool(manifest.locale)
    options += f", scratch_databases: {manifest.scratch_databases}" * bool(manifest.scratch_databases)
    return {
        "database": f"{{engine: {engine}{options}}}" if engine else database,
        "extensions": ", ".join(manifest.extensions),
        "bucket": manifest.bucket,
        "shares_data_with": ", ".join(manifest.shares_data_with),
        "volumes": f"{{{', '.join(map(_volume, manifest.volumes))}}}" if manifest.volumes else "",
        "folders": _mapping({each.path: str(each) for each in manifest.folders}),
        "port": "" if network.port == DEFAULT_PORT else str(network.port),
        "uses": _uses(tuple(pair for pair in network.uses if pair[0] not in servers.values())),
        **{key: servers.get(key, "") for key in SERVERS},
        **{f"server_variables.{name}": source for name, source in manifest.server_variables},
        "publish": ", ".join(str(outer) for outer, _ in network.publish),
        "secrets": ", ".join(name for name in manifest.secrets if ":" not in name),
        "generated_secrets": ", ".join(manifest.generated_secrets),
    }


def _container(manifest: Manifest, container: Container) -> dict[str, str]:
    """Return the container keys, and the others whose form or default differs for a container."""
    network, sources = manifest.network, sorted({source for _, source in container.files})
    files = {source: [path for path, each in container.files if each == source] for source in sources}
    mounts = {each.path: f"{each.app}/{each.volume}{':ro' * each.read_only}" for each in container.mounts}
    inner = {show_published(host_of(manifest, key), key): port for key, port in published(manifest).items()}
    is_plain = all(inner in (0, network.port) for _, inner in network.publish)
    is_plain &= all(outer == port for outer, port in container.udp_ports)
    is_plain &= not any(name.startswith("[") for name in inner)  # an IPv6 address would look like a list
    from_image = ("stop.signal", "health.interval", "health.timeout", "health.unhealthy_after", "resources.memory")
    return {key: "" for key in from_image if key not in container.named} | {
        "image": container.image,
        "dockerfile": _dockerfile(container.dockerfile) if container.dockerfile else "",
        "entrypoint": container.entrypoint,
        "user": container.user,
        "workdir": container.workdir,
        "port": str(network.port) if manifest.kind is AppKind.WEB or "port" in container.named else "",
        "publish": ", ".join(inner) if is_plain else _mapping(inner),
        "files": _mapping({source: paths if paths[1:] else paths[0] for source, paths in files.items()}),
        "secret_files": _mapping(dict(container.secret_files)),
        "mounts": _mapping(mounts),
        "tmpfs": ", ".join(f"{path}:{manifest_size(size)}" if size else path for path, size in container.tmpfs),
        "read_only": _flag(container.read_only),
        "init": _flag(container.init),
        "cap_drop": ", ".join(container.cap_drop),
        "cap_add": ", ".join(container.cap_add),
        "shm_size": manifest_size(container.shm_bytes),
        "platform": container.architecture and f"linux/{container.architecture}",
        "hostname": container.hostname,
        "extra_hosts": _mapping(dict(container.extra_hosts)),
        "networks": _networks(dict(container.networks)),
        "internal": _flag(container.is_internal),
        "health.command": container.health_command if "health.command" in container.named else "",
        "health.start_period": show_duration(container.health_start_s) * ("health.start_period" in container.named),
        "rollout.deadline": show_duration(manifest.rollout.deadline_s) * manifest.deadline_set,
        "project": container.project,
        "restart.policy": "on-failure" * container.may_complete,
        "resources.disk": "" if container.has_soft_disk_limit else manifest_size(manifest.resources.disk_bytes),
        **{f"ulimits.{each.name}": str(each) for each in container.ulimits},
    }


def _networks(networks: dict[str, tuple[str, ...]]) -> str:
    if not any(networks.values()):
        return ", ".join(networks)
    return _mapping({name: list(aliases) for name, aliases in networks.items()})


def _dockerfile(file: Dockerfile) -> str:
    if file == Dockerfile(file.path):
        return file.path
    source = {"text": file.text} if file.text else {"path": file.path}
    fields = {**source, "context": file.context, "target": file.target, "args": dict(file.args)}
    return _mapping({key: value for key, value in fields.items() if value})


def _mapping(values: Mapping[str, object]) -> str:
    return json.dumps(values, ensure_ascii=False) if values else ""


def _placement(manifest: Manifest) -> dict[str, str]:
    return {
        "node": manifest.node,
        "spread": manifest.spread.value,
        "exclusive": _flag(manifest.exclusive),
        "untrusted": "hosted" if manifest.hosted else _flag(manifest.untrusted),
        **({} if manifest.autoscale is None else _autoscale(manifest.autoscale)),
    }


def _autoscale(autoscale: Autoscaling) -> dict[str, str]:
    return {
        "autoscale.min": str(autoscale.min),
        "autoscale.max": str(autoscale.max),
        "autoscale.requests": _number(autoscale.requests) if autoscale.requests else "",
        "autoscale.cpu": f"{_number(autoscale.cpu_percent)}%" if autoscale.cpu_percent else "",
        "autoscale.memory": f"{_number(autoscale.memory_percent)}%" if autoscale.memory_percent else "",
        "autoscale.cooldown": show_duration(autoscale.cooldown_s),
    }


def _lifecycle(manifest: Manifest) -> dict[str, str]:
    health, rollout, restart = manifest.health, manifest.rollout, manifest.restart
    return {
        "health.path": health.path,
        "health.interval": show_duration(health.interval_s),
        "health.timeout": show_duration(health.timeout_s),
        "health.healthy_after": str(health.healthy_after),
        "health.unhealthy_after": str(health.unhealthy_after),
        "rollout.max_unavailable": str(rollout.max_unavailable),
        "rollout.max_surge": str(rollout.max_surge),
        "rollout.deadline": show_duration(rollout.deadline_s),
        "rollout.rollback": _flag(rollout.rollback),
        "restart.backoff": f"{show_duration(restart.backoff_min_s)}..{show_duration(restart.backoff_max_s)}",
        "restart.give_up_after": str(restart.give_up_after or "none"),
        "stop.signal": manifest.stop.signal,
        "stop.grace": show_duration(manifest.stop.grace_s),
    }


def _flag(value: bool) -> str:
    return "true" if value else "false"


def _number(value: float) -> str:
    return f"{value:f}".rstrip("0").removesuffix(".")


def _package(name: str, wanted: str) -> str:
    return name if wanted == "*" else f"{name}{'' if wanted[:1] in '<>=!' else '='}{wanted}"


def _job(job: CronJob) -> str:
    fields = {"name": job.name, "schedule": job.schedule, "command": job.command}
    fields["timeout"] = show_duration(job.timeout_s)
    if job.timezone and not job.follows_app:
        fields["timezone"] = job.timezone
    return json.dumps(fields, ensure_ascii=False)


def _volume(volume: VolumeSpec) -> str:
    fields = {
        volume.kind: json.dumps(volume.path or "none", ensure_ascii=False),
        "size": manifest_size(volume.size_bytes),
        "snapshots": show_duration(volume.snapshot_s) if volume.snapshot_s else "off",
        "pause": "" if volume.pause else "false",
        "failover": show_duration(volume.failover_s) if volume.failover_s else "",
        "replicate": "" if volume.replicate is None else _flag(volume.replicate),
    }
    return f"{volume.name}: {{{', '.join(f'{key}: {value}' for key, value in fields.items() if value)}}}"


def _uses(uses: Pairs) -> str:
    if all(host == app for host, app in uses):
        return ", ".join(app for _, app in uses)
    return f"{{{', '.join(f'{host}: {app}' for host, app in uses)}}}"


def _shown(value: str | None) -> str:
    if value is None:
        return "(not set)"
    return value[:VALUE_CHARACTERS_MAX] + "…" * (len(value) > VALUE_CHARACTERS_MAX) or '""'
