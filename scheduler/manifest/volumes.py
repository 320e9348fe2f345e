"""Reading the `volumes` key of a manifest."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import PurePosixPath

from scheduler.manifest.container import container_path
from scheduler.manifest.manifest import (
    CONTAINER_VOLUMES_MAX,
    MIB,
    STATIC,
    VOLUME_NAME,
    VOLUMES_MAX,
    Manifest,
    VolumeSpec,
)
from scheduler.manifest.manifest_fields import Section, duration_of, pairs_of, text_of
from scheduler.manifest.volume_specs import hides, with_specs
from scheduler.manifest.yaml_nodes import Mapping, Node, Scalar, describe, mistake

KINDS = ("path", "file", "writes")
KEYS = (*KINDS, "size", "snapshots", "pause", "failover", "replicate")
SNAPSHOT_S_MIN, SNAPSHOT_S_MAX = 10, 7 * 24 * 3600
FAILOVER_S_MIN, FAILOVER_S_MAX = 30, 7 * 24 * 3600
"""The lower bound exceeds the time for which a replica with a lease can outlive its node's contact with the leader."""

_EXAMPLE = "for example, volumes: {data: {path: data}}"
_OFF = ("off", "false", "no", "never")


def with_volumes(top: Section, manifest: Manifest) -> Manifest:
    """Read `volumes`, and check it against the rest of the manifest."""
    node = top.node_of("volumes")
    if not isinstance(node, Mapping):
        raise mistake(node, "volumes must be a mapping of names to folders", why=f"got {describe(node)}", hint=_EXAMPLE)
    volumes: list[VolumeSpec] = []
    for key, value in pairs_of(node, "volumes", VOLUMES_MAX if manifest.container is None else CONTAINER_VOLUMES_MAX):
        volume = _volume(key, value, app_path if manifest.container is None else _container_path)
        if volume.is_file and manifest.container is not None:
            what, why = "a container's volume cannot be a `file`", "a database also writes files beside its own"
            raise mistake(value, what, why=why, hint="use `path` with the file's folder")
        if volume.is_merged and manifest.container is not None:
            raise mistake(value, "a container's volume cannot have `writes`", hint="use `path`")
        for other in volumes:
            if manifest.container is None and (hides(volume, other) or hides(other, volume)):
                raise mistake(value, f"the paths of the volumes {other.name} and {volume.name} overlap")
            if volume.failover_s != other.failover_s:
                what = f"the volumes {other.name} and {volume.name} must have the same `failover`"
                raise mistake(value, what, why="an app's volumes are always on one node")
        volumes.append(volume)
    if not volumes:
        return replace(manifest, discards_files=True)
    _check_app(top, manifest)
    return with_specs(manifest, volumes)


def _check_app(top: Section, manifest: Manifest) -> None:
    if manifest.runtime == STATIC:
        raise mistake(top.node_of("volumes"), "a static site cannot have volumes", hint="remove `volumes`")
    why = "a volume has one writer"
    if manifest.replicas > 1:
        what = "an app with volumes cannot have more than one replica"
        raise mistake(top.node_of("replicas"), what, why=why, hint="set `replicas: 1`")
    if manifest.autoscale is not None and manifest.autoscale.max > 1:
        what = "an app with volumes cannot scale above one replica"
        raise mistake(top.node_of("autoscale"), what, why=why, hint="set `max: 1`, or remove `autoscale`")


def _volume(key: Scalar, node: Node, read_path: Callable[[Node, str], str]) -> VolumeSpec:
    name, where = key.text, f"volumes.{key.text}"
    if not re.fullmatch(VOLUME_NAME, name):
        why = "use 1 to 30 lowercase letters, digits and hyphens, starting and ending with a letter or digit"
        raise mistake(key, f"invalid volume name {name!r}", why=why, hint=_EXAMPLE)
    if isinstance(node, Scalar):
        return VolumeSpec(name, read_path(node, where))
    section = Section(node, where, KEYS)
    kinds = [kind for kind in KINDS if section.has(kind)]
    if len(kinds) != 1:
        raise mistake(node, f"{where} needs either `path`, for a folder, `file` or `writes`", hint=_EXAMPLE)
    kind = kinds[0]
    if kind == "writes" and section.text(kind, "") in (".", "./", "~"):
        path = "."
    else:
        path = read_path(section.node_of(kind), f"{where}.{kind}")
    default = VolumeSpec(name, path, is_file=kind == "file", is_merged=kind == "writes")
    volume = replace(
        default,
        size_bytes=section.size_bytes("size", default.size_bytes, MIB, 1 << 44),
        snapshot_s=_interval(section, where, "snapshots", default.snapshot_s, SNAPSHOT_S_MIN, SNAPSHOT_S_MAX),
        pause=_flag(section, where, "pause") is not False,
        failover_s=_interval(section, where, "failover", 0.0, FAILOVER_S_MIN, FAILOVER_S_MAX),
        replicate=_flag(section, where, "replicate"),
    )
    if volume.failover_s and not volume.snapshot_s:
        what, why = f"{where}.failover needs snapshots", "the app continues from the last one"
        raise mistake(section.node_of("failover"), what, why=why, hint="remove `failover` or `snapshots: off`")
    return volume


def app_path(node: Node, where: str) -> str:
    """Read a path in the app's folder, which is also its home directory."""
    text = text_of(node, where, bytes_max=255)
    path = PurePosixPath(text.removeprefix("~/"))
    if path.is_absolute() or ".." in path.parts or not path.parts or re.search(r"[\\\x00-\x1f\x7f]|^~", str(path)):
        raise mistake(
            node,
            f"{where} must be a relative path inside the app's folder",
            why=f"got {text!r}",
            hint="for example, data; the app's folder is its working directory and its home directory",
        )
    return path.as_posix()


def _container_path(node: Node, where: str) -> str:
    """Read a path in the container, or `none` for a volume that only other apps mount."""
    return "" if text_of(node, where) == "none" else container_path(node, where)


def _interval(section: Section, where: str, key: str, default: float, low: float, high: float) -> float:
    """Read a duration, or a word that switches the feature off and gives 0."""
    if not section.has(key):
        return default
    if section.text(key, "").lower() in (*_OFF, "manual"):
        return 0.0
    return duration_of(section.node_of(key), f"{where}.{key}", low, high)


def _flag(section: Section, where: str, key: str) -> bool | None:
    """Read true or false; None if the key is absent. It is read as text, because `apps set` quotes such values."""
    if not section.has(key):
        return None
    text = section.text(key, "").lower()
    if text not in ("true", "yes", "on", *_OFF):
        raise mistake(section.node_of(key), f"{where}.{key} must be true or false", why=f"got {text!r}")
    return text not in _OFF
