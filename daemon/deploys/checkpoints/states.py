"""The releases and secrets of a checkpoint. They are one object, because they can exceed the size of a secret."""

from __future__ import annotations

import base64
import json
import secrets
import zlib
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import asdict, field, replace

from consensus.ledger.records import Release
from daemon.apps.projects.checkpoints import Checkpoint
from daemon.cluster.system_objects import CONTENT_TYPE
from daemon.deploys.checkpoints.history import objects_of
from daemon.deploys.components import AppComponents
from daemon.deploys.projects.records import ProjectRecord, read_record
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.secrets.app_secrets import Variable
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, MissingError
from scheduler.manifest.manifest import Manifest
from scheduler.manifest.privacy import stated_manifest
from storage.objects.incoming import Upload


@dataclass(frozen=True, slots=True)
class AppState:
    """All that is needed to create one app again."""

    release: Release = field(repr=False)
    secrets: Mapping[str, Variable] = field(repr=False)  # its own
    domains: Sequence[str] = ()  # from `domains add`; the others are in the manifest
    is_released: bool = True  # its release command has succeeded, if it has one
    completed: int = 0  # the replicas that have done their work, and must not repeat it

    @property
    def manifest(self) -> Manifest:
        return stated_manifest(self.release)


@dataclass(frozen=True, slots=True)
class GroupState:
    apps: Mapping[str, AppState]
    shared_secrets: Mapping[str, str] = field(default_factory=dict, repr=False)  # of the mesh, which the apps list
    project: ProjectRecord = field(default_factory=ProjectRecord)
    unconfirmed: Mapping[str, Mapping[str, str]] = field(default_factory=dict)  # of a clone that is in a backup


def present_state(services: AppComponents, group: str, checkpoint: Checkpoint) -> GroupState:
    """Read the state of a checkpoint's apps from the cluster state. Raises DamagedError."""
    state, sealed = services.ledger.state, SealedSecrets(services.ledger, services.keys)
    apps = {}
    for name, saved in checkpoint.apps.items():
        runs = state.runs.of(name)
        apps[name] = AppState(
            release=replace(state.releases[name, saved.release], holders=()),
            secrets=app_secrets_of(services).active_variables(name),
            domains=sorted(
                each.name for each in state.domains.records.values() if each.app == name and each.by_command
            ),
            is_released=saved.release in runs.released,
            completed=runs.count_completed(saved.release),
        )
    listed = {name for app in apps.values() for name in shared_secrets_of(app.manifest)}
    shared = {name: sealed.plain(name).decode() for name in sorted(listed & state.secrets.keys())}
    return GroupState(apps, shared, read_record(services, group))


def shared_secrets_of(manifest: Manifest) -> list[str]:
    """List the secrets of the whole mesh that a release gets."""
    return [name for name in manifest.secrets if ":" not in name]


async def write_state(services: AppComponents, group: str, state: GroupState) -> str:
    """Store a state, and return the id of its object."""

    async def content() -> AsyncIterator[bytes]:
        yield encode(state)

    object_id = secrets.token_hex(8)
    await objects_of(services, group).put(object_id, content(), Upload(CONTENT_TYPE))
    return object_id


async def read_state(services: AppComponents, group: str, checkpoint: Checkpoint) -> GroupState | None:
    """Return a checkpoint's state, or None if it was stored without one."""
    if not checkpoint.state:
        return None
    objects = objects_of(services, group)
    if (stored := await objects.find(checkpoint.state)) is None:
        what = f"cannot read checkpoint {checkpoint.number} of {group}"
        raise MissingError(what, why="its releases and secrets are missing", hint="choose another one with --to")
    return decode(await objects.content(stored))


def encode(state: GroupState) -> bytes:
    """Encode a state. This is a stored format."""
    return zlib.compress(json.dumps(asdict(state), default=lambda value: base64.b64encode(value).decode()).encode())


def decode(encoded: bytes) -> GroupState:
    """Raises DamagedError."""
    try:
        stored, apps = json.loads(zlib.decompress(encoded)), {}
        for name, app in stored["apps"].items():
            manifest = base64.b64decode(app["release"]["manifest"])
            release = Release(**app["release"] | {"manifest": manifest, "holders": ()})
            variables = {key: Variable(*value) for key, value in app["secrets"].items()}
            apps[name] = AppState(**app | {"release": release, "secrets": variables})
        return GroupState(apps, stored["shared_secrets"], ProjectRecord(**stored["project"]), stored["unconfirmed"])
    except (zlib.error, ValueError, TypeError, KeyError) as error:
        raise DamagedError("cannot read the releases and secrets of a checkpoint", why=type(error).__name__) from error
