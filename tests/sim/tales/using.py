"""Apps, tokens and secrets: old plans that come late, things that are gone, and what is too much."""

from __future__ import annotations

from collections.abc import Callable

from consensus.ledger.ledger_entries import (
    Assign,
    Entry,
    PutApiToken,
    PutRelease,
    PutSecret,
    RemoveApp,
    RemoveSecret,
    RevokeApiToken,
    ScaleApp,
    SetApp,
    Unassign,
)
from consensus.ledger.records import ApiToken, App, Release, ReleaseState, SecretRecord
from tests.sim.tales.telling import DONE, Scene, Tale, step

TOO_MUCH = 20_000
TOO_LARGE = "an entry is larger than 16384 bytes"
"""What the simulated nodes take (see `tests/sim/group_config.py`)."""


def _deploys(number: int, *, replicas: int = 0, text: str = "") -> Callable[[Scene], Entry]:
    return lambda scene: PutRelease(
        Release(scene.name("a"), number, f"{number:064x}", 1000, b"", text, 0, (scene.me,)), replicas
    )


def _plans(expected: int, current: int, state: ReleaseState = ReleaseState.STABLE) -> Callable[[Scene], Entry]:
    return lambda scene: SetApp(expected, App(scene.name("a"), current, 0, 0, state, "", 0, 1))


def _places(number: int, release: int = 1) -> Callable[[Scene], Entry]:
    return lambda scene: Assign(scene.name("a"), release, scene.me, "by a tale", number)


def _takes_away(*, late: bool) -> Callable[[Scene], Entry]:
    def entry(scene: Scene) -> Entry:
        replica = f"{scene.name('a')}-1"
        known = scene.state.assignments.get(replica)
        return Unassign(replica, 1 if late or known is None else known.index, "not wanted")

    return entry


def _token(scene: Scene) -> Entry:
    return PutApiToken(ApiToken(scene.token(), scene.name("a"), bytes(32), ("read",), 0, 0))


def _secret(size: int, *, later: int = 0, instead_of: bytes = b"") -> Callable[[Scene], Entry]:
    def entry(scene: Scene) -> Entry:
        newest = scene.state.newest_key("data")
        assert newest is not None
        return PutSecret(SecretRecord(scene.token(), newest.generation + later, bytes(size), 0), instead_of)

    return entry


TALES: dict[str, Tale] = {
    "an app is deployed by two": (
        step(_deploys(1), "1"),
        step(_deploys(1), "conflict"),
        step(_deploys(2, replicas=-1), "usage"),
        step(lambda scene: RemoveApp(scene.name("a"))),
        step(lambda scene: RemoveApp(scene.name("a")), "not-found"),
    ),
    "an old plan for an app": (
        step(_deploys(1), "1"),
        step(_plans(7, 1), "conflict"),
        step(_plans(1, 7), "not-found"),
        step(_plans(1, 1), "1"),
        step(lambda scene: ScaleApp(scene.name("a"), -1), "usage"),
        step(lambda scene: RemoveApp(scene.name("a"))),
    ),
    "an app that comes back before its replicas are gone": (
        step(_deploys(1), "1"),
        step(_places(1), DONE, "conflict"),
        step(_places(1), "conflict"),
        step(_takes_away(late=True), "conflict", "not-found"),
        step(lambda scene: RemoveApp(scene.name("a"))),
        step(_deploys(1), "conflict", "1"),
        step(_takes_away(late=False), DONE, "not-found", "conflict"),
        step(_takes_away(late=False), "not-found"),
        step(_deploys(1), "1"),
        step(lambda scene: RemoveApp(scene.name("a"))),
    ),
    "an app that never was": (
        step(_plans(1, 1), "not-found"),
        step(lambda scene: ScaleApp(scene.name("a"), 3), "not-found"),
        step(_places(1), "conflict"),
    ),
    "a manifest that no entry holds": (step(_deploys(1, text="#" * TOO_MUCH), TOO_LARGE),),
    "a token revoked twice": (
        step(_token),
        step(_token, "conflict"),
        step(lambda scene: RevokeApiToken(scene.token())),
        step(lambda scene: RevokeApiToken(scene.token()), "not-found"),
    ),
    "a secret under a key that is not there": (step(_secret(10, later=1000), "conflict"),),
    "a secret that is gone is sealed anew": (step(_secret(10, instead_of=b"its mark"), "conflict"),),
    "a secret that is too large": (
        step(_secret(TOO_MUCH // 2), "limit.secret", "conflict"),
        step(lambda scene: RemoveSecret(scene.token()), "not-found"),
    ),
}
