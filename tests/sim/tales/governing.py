"""The mesh itself: its epoch, keys, feature level and members, asked for out of turn."""

from __future__ import annotations

from consensus.ledger.ledger_entries import (
    CreateMesh,
    DropKey,
    MarkOut,
    MarkRelearned,
    MarkSeen,
    OpenEpoch,
    RaiseFeatureLevel,
    RemoveMember,
    RotateKey,
)
from consensus.ledger.records import KeyGeneration
from tests.sim.tales.telling import DONE, Scene, Tale, change, newcomer, step

SOME_DAY = 1000


def _founded_again(scene: Scene) -> CreateMesh:
    assert scene.state.mesh is not None
    return CreateMesh(scene.state.mesh, newcomer(scene.name("a")), ())


def _newest(scene: Scene) -> int:
    newest = scene.state.newest_key("data")
    assert newest is not None
    return newest.generation


TALES: dict[str, Tale] = {
    "the mesh is founded again": (step(_founded_again, "conflict"),),
    "an epoch that is past": (step(lambda scene: OpenEpoch(1, "by mistake"), "conflict"),),
    "a feature level that not everybody knows": (step(lambda scene: RaiseFeatureLevel(SOME_DAY), "feature.behind"),),
    "a feature level that is reached": (step(lambda scene: RaiseFeatureLevel(1)),),
    "a key generation out of order": (
        step(lambda scene: RotateKey(KeyGeneration("data", _newest(scene) + SOME_DAY, 0, (), False)), "conflict"),
        step(lambda scene: RotateKey(KeyGeneration("data", _newest(scene), 0, (), False)), "conflict"),
    ),
    "the key that is needed is dropped": (
        step(lambda scene: DropKey("data", _newest(scene)), "key.newest", DONE),
        step(lambda scene: DropKey("data", _newest(scene) + SOME_DAY)),
    ),
    "members that never were": (
        step(lambda scene: RemoveMember(scene.stranger, "by mistake"), "not-found"),
        step(lambda scene: RemoveMember(scene.me, "too late", (scene.stranger,)), "conflict"),
        step(lambda scene: change(scene.stranger, draining=True), "not-found"),
        step(lambda scene: MarkOut(scene.stranger, "down"), "not-found"),
        step(lambda scene: MarkRelearned(scene.stranger), "not-found"),
        step(lambda scene: MarkSeen((scene.stranger, scene.me))),
    ),
}
