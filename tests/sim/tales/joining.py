"""Invites, and those who use them: rightly, too late, twice, or under a name that another one bears."""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.ledger_entries import AddInvite, Admit, MarkOut, MarkRelearned, RotateKey, VoidInvite
from consensus.ledger.records import KeyGeneration, KeyShare
from tests.sim.tales.telling import DONE, NOT_TRUSTED, Scene, Tale, change, invites, joins, newcomer, removes, step

YEAR_MS = 365 * 24 * 3600 * 1000
SPENT = ("invite.unknown",)
"""Where spent invites are not kept for long, they are soon forgotten."""


def _of_another(scene: Scene) -> AddInvite:
    made = invites()(scene)
    return replace(made, invite=replace(made.invite, issuer=scene.stranger))


def _used_already(scene: Scene) -> AddInvite:
    made = invites()(scene)
    return replace(made, invite=replace(made.invite, used_by=(scene.guest(),)))


def _false_id(scene: Scene) -> Admit:
    return Admit(scene.token(), replace(newcomer(scene.name("a")), node_id=scene.me), ())


def _key_for(scene: Scene) -> RotateKey:
    newest = scene.state.newest_key("data")
    generation = 1 if newest is None else newest.generation + 1
    return RotateKey(KeyGeneration("data", generation, 0, (KeyShare("data", generation, scene.guest(), b""),), False))


TALES: dict[str, Tale] = {
    "a token is used up, and its joiner asks again": (
        step(invites()),
        step(joins("a")),
        step(joins("b"), "invite.used-up"),
        step(joins("a")),
    ),
    "a token is voided": (
        step(invites(uses=2)),
        step(joins("a")),
        step(lambda scene: VoidInvite(scene.token())),
        step(joins("b"), "invite.voided"),
        step(joins("a")),
    ),
    "a token expires": (
        step(invites(life_ms=1500), DONE, "usage"),
        step(joins("a"), "invite.expired", *SPENT, DONE, after_s=2.0),
    ),
    "a member forgot where it belongs": (
        step(invites(1)),
        step(joins("a", 1)),
        step(invites(2)),
        step(joins("a", 2)),
        step(joins("b", 2)),
    ),
    "two machines have one name": (
        step(invites(uses=2)),
        step(joins("a")),
        step(joins("b", called="a")),
    ),
    "a removed member never comes back": (
        step(invites(uses=2)),
        step(joins("a")),
        step(removes()),
        step(removes()),
        step(joins("a"), "invite.removed"),
        step(lambda scene: change(scene.guest(), zone="cellar"), "not-found"),
        step(lambda scene: MarkOut(scene.guest(), "down"), "not-found"),
        step(lambda scene: MarkRelearned(scene.guest()), "not-found"),
    ),
    "one that is not trusted": (
        step(invites(trusted=False)),
        step(joins("a")),
        step(lambda scene: change(scene.guest(), may_vote=True), "member.untrusted"),
        step(_key_for, "key.share", "conflict"),
        step(lambda scene: change(scene.guest(), zone="cellar"), NOT_TRUSTED, who="a"),
    ),
    "one that may not invite": (
        step(invites()),
        step(joins("a")),
        step(lambda scene: change(scene.guest(), may_invite=False)),
        step(invites(2), "invite.issuer", who="a"),
    ),
    "one that leaves takes its invites along": (
        step(invites()),
        step(joins("a")),
        step(invites(2), who="a"),
        step(removes(), who="a"),
        step(joins("b", 2), "invite.voided"),
        step(invites(3), NOT_TRUSTED, who="a"),
    ),
    "an invite is made twice": (step(invites()), step(invites(), "conflict")),
    "an invite comes used": (step(_used_already, "conflict"),),
    "an invite in another's name": (step(_of_another, "invite.issuer"),),
    "an invite for nobody": (step(invites(uses=0), "usage"),),
    "an invite for a year": (step(invites(life_ms=YEAR_MS), "usage"),),
    "an invite for yesterday": (step(invites(life_ms=-YEAR_MS), "usage"),),
    "a token that nobody knows": (
        step(joins(), "invite.unknown"),
        step(lambda scene: VoidInvite(scene.token()), "not-found"),
    ),
    "an id that is not the key's": (step(_false_id, "invite.key"),),
}
