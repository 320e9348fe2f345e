"""Reads the manifest's `folders` and `node`."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import PurePosixPath

from scheduler.manifest.container import container_path
from scheduler.manifest.folder_spec import SYSTEM_PATH, HostFolder, any_writable, is_within
from scheduler.manifest.manifest import STATIC, Manifest
from scheduler.manifest.manifest_fields import Section, pairs_of, text_of
from scheduler.manifest.volumes import app_path
from scheduler.manifest.yaml_nodes import Node, Scalar, mistake

FOLDERS_MAX = 32


def with_folders(top: Section, manifest: Manifest) -> Manifest:
    """Read `folders` and `node`. A folder takes the place of a volume that has its path."""
    node = top.text("node", "", bytes_max=255)
    entries = pairs_of(top.node_of("folders"), "folders", FOLDERS_MAX) if top.has("folders") else ()
    folders = sorted((_folder(key, value, manifest) for key, value in entries), key=lambda each: each.path)
    if not node.isprintable():
        raise mistake(top.node_of("node"), "node must be the name of a node", hint="see `freecloud nodes list`")
    if (node or folders) and (manifest.untrusted or manifest.hosted):
        what = f"an app with `{'folders' if folders else 'node'}` cannot run on untrusted nodes"
        raise mistake(top.node_of("untrusted"), what, hint="remove `untrusted`")
    volumes = tuple(each for each in manifest.volumes if all(each.path != folder.path for folder in folders))
    manifest = replace(manifest, node=node, folders=tuple(folders), volumes=volumes)
    if folders:
        _check_app(top.node_of("folders"), manifest)
        _check_paths(top.node_of("folders"), manifest)
    return manifest


def _folder(key: Scalar, value: Node, manifest: Manifest) -> HostFolder:
    path = (app_path if manifest.container is None else container_path)(key, "a key of folders")
    text = text_of(value, f"folders.{path}", bytes_max=1024)
    written = re.sub(r":r[ow]$", "", text)
    source = PurePosixPath("/" + written.lstrip("/"))
    if not written.startswith("/") or ".." in source.parts or not written.isprintable():
        what = f"folders.{path} must be an absolute path on the node, without `..`"
        raise mistake(value, what, why=f"got {text!r}", hint="for example, /srv/media or /srv/media:ro")
    if SYSTEM_PATH.fullmatch(str(source)):
        raise mistake(value, f"the system path {source} cannot be mounted")
    return HostFolder(path, str(source), text.endswith(":ro"))


def _check_app(node: Node, manifest: Manifest) -> None:
    if manifest.runtime == STATIC:
        raise mistake(node, "a static site cannot have folders", hint="remove `folders`")
    if manifest.failover_s:
        what, why = "an app with folders cannot have `failover`", "its folders are on one node"
        raise mistake(node, what, why=why, hint="remove `failover`")
    if (
        any_writable(manifest.folders)
        and max(manifest.replicas, manifest.autoscale.max if manifest.autoscale else 0) > 1
    ):
        what = "an app that writes to a folder of its node cannot have more than one replica"
        raise mistake(node, what, hint="set `replicas: 1`, or add :ro to each folder")


def _check_paths(node: Node, manifest: Manifest) -> None:
    """Refuse two mounts at one path. Only a container's mounts can lie inside each other."""
    others = [volume.path for volume in manifest.volumes if not volume.is_merged]
    if (container := manifest.container) is not None:
        others += [mount.path for mount in container.mounts]
        others += [path for path, _ in (*container.tmpfs, *container.files, *container.secret_files)]
    for path in (folder.path for folder in manifest.folders):
        if path in others:
            raise mistake(node, f"two things are mounted at {path}")
        nested = [other for other in others if is_within(path, other) or is_within(other, path)]
        if nested and container is None:
            raise mistake(node, f"the paths {nested[0]} and {path} overlap")
        others.append(path)
