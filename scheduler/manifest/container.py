"""Reading the manifest keys of an app that runs from an image."""

from __future__ import annotations

import ipaddress
import re
from dataclasses import replace
from pathlib import PurePosixPath

from scheduler.images.reference import parse_reference
from scheduler.manifest.app_kinds import command_of, inner_path, source_path
from scheduler.manifest.container_spec import (
    ARCHITECTURES,
    CAPABILITIES,
    DEADLINE_S,
    GATEWAY_ADDRESS,
    HOST_GATEWAY,
    OVERRIDES,
    SHM_BYTES,
    ULIMITS,
    UNLIMITED,
    Container,
    Dockerfile,
    SharedMount,
    Ulimit,
)
from scheduler.manifest.manifest import APP_NAME, MIB, VOLUME_NAME, AppKind, Manifest, Pairs
from scheduler.manifest.manifest_fields import Section, choice_of, items_of, pairs_of, size_of, text_of
from scheduler.manifest.shared_networks import read_networks
from scheduler.manifest.yaml_nodes import Mapping, Node, Scalar, ScalarKind, Sequence, describe, mistake

SOURCES = ("image", "dockerfile")
KEYS = (
    "entrypoint", "user", "workdir", "files", "secret_files", "mounts", "tmpfs", "read_only", "init", "cap_drop",
    "cap_add", "shm_size", "platform", "hostname", "extra_hosts", "project", "ulimits", "networks", "internal",
)  # fmt: skip
"""The keys that need one of `SOURCES`."""

RESTART_KEYS = ("backoff", "give_up_after", "policy")
ITEMS_MAX = 64

_PROCESS_KEYS = ("install", "also_install", "build", "packages", "versions", "raise_versions")
_HOST = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,251}[A-Za-z0-9])?")
_USER = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,63})?")
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,127}")
_ULIMIT = re.compile(r"(-1|[0-9]{1,18})(?::(-1|[0-9]{1,18}))?")
_MOUNT = re.compile(rf"(?P<app>{APP_NAME})/(?P<volume>{VOLUME_NAME})(:(?P<mode>ro|rw))?")


def is_container(top: Section) -> bool:
    """Return whether the manifest has an image or a Dockerfile, and refuse the keys that do not fit the answer."""
    if not any(map(top.has, SOURCES)):
        for key in filter(top.has, KEYS):
            raise mistake(top.node_of(key), f"{key} applies only to containers", hint="add `image` or `dockerfile`")
        if _names(top, "restart.policy"):
            hint = "use `release_command` or `cron` for a task"
            raise mistake(top.node_of("restart"), "restart.policy applies only to containers", hint=hint)
        return False
    if all(map(top.has, SOURCES)):
        raise mistake(top.node_of("dockerfile"), "give `image` or `dockerfile`, not both")
    for key in filter(top.has, _PROCESS_KEYS):
        hint = f"remove {key}, and install what the app needs in a Dockerfile"
        raise mistake(top.node_of(key), f"{key} does not apply to a container", hint=hint)
    return True


def with_container(top: Section, manifest: Manifest, health: Section | None) -> Manifest:
    """Read the container keys, and check them against the rest of the manifest."""
    if manifest.untrusted or manifest.hosted:
        raise mistake(top.node_of("untrusted"), "containers cannot run on untrusted nodes", hint="remove `untrusted`")
    if health is not None and health.has("path") and (health.has("command") or manifest.kind is AppKind.WORKER):
        why = "there is a health.command" if health.has("command") else "a worker has no port"
        raise mistake(health.node_of("path"), "health.path does not apply", why=why, hint="remove it")
    container = Container(
        image=_image(top),
        dockerfile=_dockerfile(top) if top.has("dockerfile") else None,
        entrypoint=_command(top, "entrypoint", "entrypoint"),
        user=_matching(top, "user", _USER, "www-data or 1000:1000"),
        workdir=container_path(top.node_of("workdir"), "workdir", is_mount=False) if top.has("workdir") else "",
        files=_files(top),
        secret_files=_secret_files(top),
        mounts=tuple(_mount(key, value) for key, value in _pairs(top, "mounts")),
        tmpfs=tuple(map(_tmpfs, _items(top, "tmpfs"))),
        read_only=top.flag("read_only", False),
        init=top.flag("init", False),
        cap_drop=_capabilities(top, "cap_drop"),
        cap_add=_capabilities(top, "cap_add"),
        shm_bytes=top.size_bytes("shm_size", SHM_BYTES, MIB, 1 << 40),
        architecture=_architecture(top),
        hostname=_matching(top, "hostname", re.compile(rf"(?=.{{1,64}}$){_HOST.pattern}"), "db"),
        extra_hosts=tuple(sorted(_extra_host(key, value) for key, value in _pairs(top, "extra_hosts"))),
        health_command=_command(health, "command", "health.command") if health else "",
        health_start_s=health.duration_s("start_period", 0.0, 0, 24 * 3600) if health else 0.0,
        project=_matching(top, "project", re.compile(APP_NAME), "blog"),
        named=tuple(key for key in OVERRIDES if _names(top, key)),
        docker_defaults=True,
        ulimits=_ulimits(top),
        may_complete=_may_complete(top),
        networks=read_networks(top),
        is_internal=top.flag("internal", False),
    )
    rollout = manifest.rollout
    if not manifest.deadline_set:
        rollout = replace(rollout, deadline_s=DEADLINE_S + container.health_start_s)
    return replace(manifest, container=container, rollout=rollout)


def check_mounts(top: Section, manifest: Manifest) -> None:
    """Refuse two mounts at one path, and `mounts` that could not be placed."""
    assert manifest.container is not None
    container, seen = manifest.container, set()
    paths = {
        "volumes": [volume.path for volume in manifest.volumes if volume.path],
        "mounts": [mount.path for mount in container.mounts],
        "tmpfs": [path for path, _ in container.tmpfs],
        "files": [path for path, _ in container.files],
        "secret_files": [path for path, _ in container.secret_files],
    }
    for path in {*paths["volumes"], *paths["mounts"]}.intersection(paths["files"]):
        paths["files"].remove(path)  # the volume keeps the container's changes to that file
    for key, path in ((key, path) for key, each in paths.items() for path in each):
        if path in seen:
            raise mistake(top.node_of(key), f"two things are mounted at {path}")
        seen.add(path)
    owners, node = sorted({mount.app for mount in container.mounts}), top.node_of("mounts")
    if len({*owners, *[manifest.name] * bool(manifest.volumes)}) > 1:
        hint = "declare all of them in one app, with `path: none` for those that it does not use"
        raise mistake(node, "all volumes of a container must belong to one app", why="they share a node", hint=hint)
    own = {volume.name for volume in manifest.volumes}
    for mount in container.mounts:
        if mount.app == manifest.name and mount.volume not in own:
            raise mistake(node, f"{manifest.name} has no volume {mount.volume}", hint="add it to `volumes`")
    if owners and max(manifest.replicas, manifest.autoscale.max if manifest.autoscale else 0) > 1:
        raise mistake(node, "an app with mounts cannot have more than one replica", hint="set `replicas: 1`")


def container_path(node: Node, where: str, *, is_mount: bool = True) -> str:
    """Read an absolute path in a container."""
    text = text_of(node, where, bytes_max=1024)
    path = PurePosixPath("/" + text.lstrip("/"))
    if not text.startswith("/") or ".." in path.parts or re.search(r"[\x00-\x1f\x7f]", text):
        what = f"{where} must be an absolute path in the container"
        raise mistake(node, what, why=f"got {text!r}", hint="for example, /data")
    if is_mount and (path.parts[1:2] in ((), ("proc",), ("sys",)) or path == PurePosixPath("/dev")):
        raise mistake(node, f"{where}: nothing can be mounted at {path}")
    return path.as_posix()


def _names(top: Section, key: str) -> bool:
    section, dot, entry = key.partition(".")
    node = top.node_of(section)
    return top.has(section) and (
        not dot or (isinstance(node, Mapping) and any(name.text == entry for name, _ in node.entries))
    )


def _image(top: Section) -> str:
    text = top.text("image", "", bytes_max=512)
    try:
        if top.has("image"):
            parse_reference(text)
    except ValueError as error:
        hint = "for example, redis:7"
        raise mistake(top.node_of("image"), f"invalid image name {text!r}", why=str(error), hint=hint) from error
    return text


def _dockerfile(top: Section) -> Dockerfile:
    node = top.node_of("dockerfile")
    if isinstance(node, Scalar):
        if node.kind is ScalarKind.FLAG and not top.flag("dockerfile", True):
            raise mistake(node, "dockerfile cannot be false", hint="remove it")
        is_default = node.kind is ScalarKind.FLAG
        return Dockerfile() if is_default else Dockerfile(inner_path(top, "dockerfile", "", "Dockerfile"))
    section = Section(node, "dockerfile", ("path", "context", "target", "args", "text"))
    if section.has("path") and section.has("text"):
        raise mistake(section.node_of("text"), "give dockerfile.path or dockerfile.text, not both")
    context = inner_path(section, "context", ".", "backend")
    args = []
    for key, value in pairs_of(section.node_of("args"), "dockerfile.args", 200) if section.has("args") else ():
        if not _NAME.fullmatch(key.text):
            raise mistake(key, f"invalid build argument name {key.text!r}")
        args.append((key.text, text_of(value, f"dockerfile.args.{key.text}", bytes_max=8192)))
    return Dockerfile(
        path=inner_path(section, "path", PurePosixPath(context, "Dockerfile").as_posix(), "backend/Dockerfile"),
        context=context,
        target=_matching(section, "target", re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,127}"), "production"),
        args=tuple(sorted(args)),
        text=text_of(section.node_of("text"), "dockerfile.text", bytes_max=16_384) if section.has("text") else "",
    )


def _command(section: Section, key: str, where: str) -> str:
    return command_of(section.node_of(key), where, may_be_empty=True) if section.has(key) else ""


def _matching(section: Section, key: str, pattern: re.Pattern[str], example: str) -> str:
    text = section.text(key, "", bytes_max=256)
    if section.has(key) and not pattern.fullmatch(text):
        raise mistake(section.node_of(key), f"invalid {key} {text!r}", hint=f"for example, {example}")
    return text


def _pairs(top: Section, key: str) -> tuple[tuple[Scalar, Node], ...]:
    return pairs_of(top.node_of(key), key, ITEMS_MAX) if top.has(key) else ()


def _items(top: Section, key: str) -> tuple[Node, ...]:
    return _one_or_more(top.node_of(key), key) if top.has(key) else ()


def _one_or_more(node: Node, where: str) -> tuple[Node, ...]:
    return items_of(node, where, ITEMS_MAX) if isinstance(node, Sequence) else (node,)


def _files(top: Section) -> Pairs:
    found = [
        (container_path(target, f"files.{key.text}"), source_path(key, "a key of files", "nginx.conf"))
        for key, value in _pairs(top, "files")
        for target in _one_or_more(value, f"files.{key.text}")
    ]
    if len(found) > ITEMS_MAX:
        raise mistake(top.node_of("files"), f"files has more than {ITEMS_MAX} paths")
    return tuple(sorted(found))


def _secret_files(top: Section) -> Pairs:
    found = []
    for key, value in _pairs(top, "secret_files"):
        name = text_of(value, f"secret_files.{key.text}")
        if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]{0,127}", name):
            hint = "for example, secret_files: {/run/secrets/password: DB_PASSWORD}"
            raise mistake(value, f"secret_files.{key.text} must be the name of a secret", hint=hint)
        found.append((container_path(key, "a key of secret_files"), name))
    return tuple(sorted(found))


def _mount(key: Scalar, value: Node) -> SharedMount:
    path = container_path(key, "a key of mounts")
    if not (found := _MOUNT.fullmatch(text_of(value, f"mounts.{path}"))):
        raise mistake(value, f"mounts.{path} must be APP/VOLUME or APP/VOLUME:ro", why=f"got {describe(value)}")
    return SharedMount(path, found["app"], found["volume"], found["mode"] == "ro")


def _tmpfs(item: Node) -> tuple[str, int]:
    path, colon, size = text_of(item, "tmpfs").partition(":")
    assert isinstance(item, Scalar)
    size_bytes = size_of(replace(item, text=size), "tmpfs", 4096, 1 << 40) if colon else 0
    return container_path(replace(item, text=path), "tmpfs"), size_bytes


def _capabilities(top: Section, key: str) -> tuple[str, ...]:
    names = set()
    for item in _items(top, key):
        name = text_of(item, key).upper().removeprefix("CAP_")
        if not re.fullmatch(r"[A-Z_]{3,32}", name):
            raise mistake(item, f"invalid capability {describe(item)}", hint="for example, NET_RAW")
        if key == "cap_add" and name not in CAPABILITIES:
            why = f"containers have at most {', '.join(CAPABILITIES)}"
            raise mistake(item, f"the capability {name} cannot be added", why=why)
        names.add(name)
    return ("ALL",) if "ALL" in names else tuple(sorted(names))


def _ulimits(top: Section) -> tuple[Ulimit, ...]:
    if not top.has("ulimits"):
        return ()
    section, found = Section(top.node_of("ulimits"), "ulimits", ULIMITS), []
    for name in filter(section.has, ULIMITS):
        node, where = section.node_of(name), f"ulimits.{name}"
        if not (numbers := _ULIMIT.fullmatch(text_of(node, where))):
            what, hint = f"{where} must be a number or SOFT:HARD", "for example, 65536; -1 stands for no limit"
            raise mistake(node, what, why=f"got {describe(node)}", hint=hint)
        soft, hard = int(numbers[1]), int(numbers[2] or numbers[1])
        if hard != UNLIMITED and not 0 <= soft <= hard:
            raise mistake(node, f"the soft limit of {where} is above its hard limit", why=f"got {describe(node)}")
        found.append(Ulimit(name, soft, hard))
    return tuple(found)


def _may_complete(top: Section) -> bool:
    if not _names(top, "restart.policy"):
        return False
    section = Section(top.node_of("restart"), "restart", RESTART_KEYS)
    policies = ("always", "on-failure")
    return section.has("policy") and choice_of(section.node_of("policy"), "restart.policy", policies) != "always"


def _architecture(top: Section) -> str:
    text = top.text("platform", "")
    name = re.sub(r"^linux/|/v[0-9]$", "", text)
    name = ARCHITECTURES.get(name, name)
    if top.has("platform") and name not in ARCHITECTURES.values():
        raise mistake(top.node_of("platform"), "platform must be linux/amd64 or linux/arm64", why=f"got {text!r}")
    return name


def _extra_host(key: Scalar, value: Node) -> tuple[str, str]:
    if not _HOST.fullmatch(key.text):
        raise mistake(key, f"invalid host name {key.text!r} in extra_hosts")
    try:
        text = text_of(value, f"extra_hosts.{key.text}")
        return key.text, GATEWAY_ADDRESS if text == HOST_GATEWAY else str(ipaddress.ip_address(text.partition("%")[0]))
    except ValueError as error:
        what = f"extra_hosts.{key.text} must be an IP address or {HOST_GATEWAY}"
        raise mistake(value, what, why=f"got {describe(value)}") from error
