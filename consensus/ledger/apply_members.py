"""Applies entries about the mesh, its members, invites and keys.

Each function validates an entry and changes the state in one step, so concurrent requests cannot race its checks. A
refused entry changes nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from consensus.ledger.ledger_entries import (
    AddInvite,
    Admit,
    ChangeMember,
    CreateMesh,
    DropKey,
    MarkBack,
    MarkLeaving,
    MarkNewerData,
    MarkOut,
    MarkRelearned,
    MarkSeen,
    OpenEpoch,
    RaiseFeatureLevel,
    RegisterBoot,
    RemoveMember,
    Result,
    RotateKey,
    SetMainNode,
    VoidInvite,
)
from consensus.ledger.ledger_facts import Context, Facts, conflict, done, missing, refused, usage
from consensus.ledger.makers import is_revoked
from consensus.ledger.records import PART_TIME_LEVEL, Invite, KeyShare, LogReset, Member, MemberStatus, MeshRecord, Out
from mesh.names import NodeId, node_id_of
from mesh.security.validation import NAME_CHARS_MAX

INVITE_USES_MAX = 100
INVITE_LIFE_MS_MAX = 30 * 24 * 3600 * 1000


def create_mesh(facts: Facts, entry: CreateMesh, context: Context) -> Result:
    if facts.mesh is not None:
        return conflict("this mesh exists already", facts.mesh.mesh_id)
    facts.mesh = entry.mesh
    facts.members[entry.founder.node_id] = entry.founder
    for key in entry.keys:
        facts.keys[key.purpose, key.generation] = key
    return done(entry.mesh.mesh_id)


def add_invite(facts: Facts, entry: AddInvite, context: Context) -> Result:
    invite = entry.invite
    issuer = facts.active(invite.issuer)
    if issuer is None or invite.issuer != context.proposer:
        return refused("invite.issuer", "only a member invites, and in its own name")
    if not (issuer.trusted and issuer.may_invite):
        return refused("invite.issuer", f"{issuer.name} may not invite")
    if is_revoked(entry.made_by, facts.tokens):
        return refused("token", "the session or token that asked for this was revoked")
    if not 1 <= invite.uses_max <= INVITE_USES_MAX:
        return usage(f"an invite has 1 to {INVITE_USES_MAX} uses")
    expires_ms = context.time_ms + entry.life_ms if entry.life_ms else invite.expires_ms
    if not context.time_ms < expires_ms <= context.time_ms + INVITE_LIFE_MS_MAX:
        return usage("an invite expires in the future and within 30 days")
    if invite.token_id in facts.invites or invite.used_by or invite.voided:
        return conflict("this invite exists already", invite.token_id)
    if invite.replaces and (refusal := _replacement_refusal(facts, invite)):
        return refusal
    spent_ms = context.time_ms - facts.limits.invite_kept_ms
    for old in [old for old in facts.invites.values() if old.expires_ms < spent_ms]:
        del facts.invites[old.token_id]
    facts.invites[invite.token_id] = replace(invite, expires_ms=expires_ms)
    return done(str(expires_ms))


def _replacement_refusal(facts: Facts, invite: Invite) -> Result | None:
    old = facts.members.get(NodeId(invite.replaces))
    if old is None or old.status is not MemberStatus.REMOVED or invite.uses_max != 1 or invite.trusted != old.trusted:
        return usage("an invite can replace only a removed member, with one node that is trusted alike")
    return conflict(f"{old.name} has been replaced already", old.replaced_by) if old.replaced_by else None


def void_invite(facts: Facts, entry: VoidInvite, context: Context) -> Result:
    invite = facts.invites.get(entry.token_id)
    if invite is None:
        return missing(f"no invite {entry.token_id}")
    facts.invites[invite.token_id] = replace(invite, voided=True)
    return done()


def admit(facts: Facts, entry: Admit, context: Context) -> Result:
    member = entry.member
    if node_id_of(member.public_key) != member.node_id:
        return refused("invite.key", "the node's id is not the hash of its key")
    invite = facts.invites.get(entry.token_id)
    if invite is None:
        return refused("invite.unknown", "this mesh knows no such invite", hint="ask for a new token")
    known = facts.members.get(member.node_id)
    if known is not None and known.status is MemberStatus.REMOVED:
        return refused("invite.removed", f"{known.name} was removed from this mesh", "a removed key never comes back")
    if known is not None and member.node_id in invite.used_by:
        return done(known.name)
    reason = invite_refusal(invite, context.time_ms)
    if reason is not None:
        return reason
    if known is not None:
        # An existing member forgot its membership and proved its key and a valid token. This costs no use.
        return done(known.name)
    if member.feature_level < facts.founded.feature_level:
        levels = f"the mesh uses feature level {facts.founded.feature_level}, it knows {member.feature_level}"
        return refused("upgrade-needed", "the new node's program is too old", levels, "upgrade it, then join again")
    if len(facts.members) >= facts.limits.members:
        return refused("limit.members", f"the mesh has {facts.limits.members} members")
    facts.invites[invite.token_id] = replace(invite, used_by=(*invite.used_by, member.node_id))
    if invite.replaces:
        member = _as_successor(facts, member, facts.members[NodeId(invite.replaces)])
    name = free_name(facts, member.name, member.node_id)
    facts.members[member.node_id] = replace(
        member,
        name=name,
        trusted=invite.trusted,
        may_invite=invite.trusted,
        may_vote=invite.trusted and member.may_vote,
        labels=tuple(sorted({**dict(member.labels), **dict(invite.labels)}.items())),
        status=MemberStatus.ACTIVE,
        joined_ms=context.time_ms,
        seen_alive=False,
        relearn=False,
    )
    if invite.trusted:
        _add_shares(facts, tuple(share for share in entry.shares if share.node_id == member.node_id))
    return done(name)


def _as_successor(facts: Facts, member: Member, old: Member) -> Member:
    """Give a joining node the name, zone and role of a removed one, and void the other invites for that place."""
    facts.members[old.node_id] = replace(old, name=tombstone_name(old), replaced_by=member.node_id)
    for other in list(facts.invites.values()):
        if other.replaces == old.node_id and not other.used_by:
            facts.invites[other.token_id] = replace(other, voided=True)
    return replace(member, name=old.name, zone=member.zone or old.zone, may_vote=member.may_vote and old.may_vote)


def tombstone_name(member: Member) -> str:
    """Return the name that a removed member gets when a new one takes its own."""
    return f"{member.name[: NAME_CHARS_MAX - 9].rstrip('-')}-{member.node_id[:8]}"


def invite_refusal(invite: Invite, time_ms: int) -> Result | None:
    """Return a refusal if the invite is voided, used up, or expired at the leader's time `time_ms`."""
    if invite.voided:
        return refused("invite.voided", "this invite was voided", hint="ask for a new token")
    if time_ms >= invite.expires_ms:
        return refused("invite.expired", "this invite has expired", hint="ask for a new token")
    if len(invite.used_by) >= invite.uses_max:
        uses = "its one use is" if invite.uses_max == 1 else f"its {invite.uses_max} uses are"
        return refused("invite.used-up", "this invite is used up", f"{uses} spent", "ask for a new token")
    return None


def free_name(facts: Facts, wanted: str, node_id: NodeId) -> str:
    """Return the first of `wanted`, `wanted`-2, `wanted`-3, … that no other member has, shortened to fit."""
    taken = {other.name for other in facts.members.values() if other.node_id != node_id}
    if wanted not in taken:
        return wanted
    ends = (f"-{number}" for number in range(2, len(taken) + 3))
    numbered = (wanted[: NAME_CHARS_MAX - len(end)].rstrip("-") + end for end in ends)
    return next(name for name in numbered if name not in taken)


def remove_member(facts: Facts, entry: RemoveMember, context: Context) -> Result:
    member = facts.members.get(entry.node_id)
    if member is None:
        return missing(f"no member {entry.node_id}")
    if member.status is MemberStatus.REMOVED:
        return done(member.name)
    remaining = [
        other
        for other in facts.members.values()
        if other.status is not MemberStatus.REMOVED and other.trusted and other.node_id != entry.node_id
    ]
    if any(facts.active(other) is None for other in entry.relies_on):
        return conflict(f"{member.name} was not removed", "another node was, at the same moment")
    if not remaining:
        return refused("member.last", f"{member.name} is the last trusted member", hint="use `freecloud down` instead")
    if refusal := last_always_on_refusal(facts.members.values(), facts.mesh, member):
        return refusal
    facts.members[entry.node_id] = replace(member, status=MemberStatus.REMOVED)
    facts.outs.pop(entry.node_id, None)
    facts.log_resets.pop(entry.node_id, None)
    for invite in list(facts.invites.values()):
        if invite.issuer == entry.node_id:
            facts.invites[invite.token_id] = replace(invite, voided=True)
    for session in [session for session in facts.sessions.values() if session.node_id == entry.node_id]:
        del facts.sessions[session.session_id]
    for key in list(facts.keys.values()):
        shares = tuple(share for share in key.shares if share.node_id != entry.node_id)
        if len(shares) < len(key.shares):  # only then, because a rotation gives every bucket a new key
            facts.keys[key.purpose, key.generation] = replace(key, shares=shares, retire=True)
    return done(member.name)


def last_always_on_refusal(members: Iterable[Member], mesh: MeshRecord | None, member: Member) -> Result | None:
    """Return a refusal if only part-time nodes could vote once this member is removed or becomes part-time."""
    if mesh is None or mesh.feature_level < PART_TIME_LEVEL or not member.is_always_on:
        return None
    others = [other for other in members if other.status is not MemberStatus.REMOVED and other != member]
    if any(other.is_always_on and (other.seen_alive or not member.seen_alive) for other in others):
        return None
    spare = min((other.name for other in others if other.is_part_time), default="")
    hint = f"first run `freecloud nodes set {spare} --always-on`" if spare else "first add another node"
    return refused("member.last", f"{member.name} is the last always-on node", hint=hint)


def change_member(facts: Facts, entry: ChangeMember, context: Context) -> Result:
    member = facts.active(entry.node_id)
    if member is None:
        return missing(f"no member {entry.node_id}")
    if (entry.may_invite or entry.may_vote) and not member.trusted:
        return refused("member.untrusted", f"{member.name} is not trusted")
    if entry.may_vote is False and (refusal := last_always_on_refusal(facts.members.values(), facts.mesh, member)):
        return refusal
    changes: dict[str, object] = {
        name: value
        for name in ("labels", "zone", "may_invite", "may_vote", "away_until_ms", "addresses", "feature_level")
        if (value := getattr(entry, name)) is not None
    }
    if entry.set_labels:
        labels = {**dict(member.labels), **dict(entry.set_labels)}
        changes["labels"] = tuple(sorted((key, value) for key, value in labels.items() if value))
    if entry.draining is not None:
        changes["status"] = MemberStatus.DRAINING if entry.draining else MemberStatus.ACTIVE
    facts.members[entry.node_id] = replace(member, **changes)  # type: ignore[arg-type]
    return done(member.name)


def register_boot(facts: Facts, entry: RegisterBoot, context: Context) -> Result:
    """Record a node's startup in the cluster state, unless it runs from a cloned or outdated state directory.

    A normal restart is accepted, and so is a node that declares that its Raft log is new.
    """
    member = facts.members.get(entry.node_id)
    if member is None or member.status is MemberStatus.REMOVED:
        return refused("fenced.removed", "this node is not a member of the mesh (any more)")
    if context.proposer != entry.node_id:
        return refused("fenced.foreign", "a node registers its own start only")
    known, new = member.boot, entry.boot
    if new == known:
        return done("same")
    member = replace(member, is_leaving=False, has_newer_data=False)
    if new.store_id != known.store_id:
        if not entry.new_store:
            what = "comes back from a copy of its home" if entry.copied else "has another log than the mesh knows"
            return refused("fenced.store", f"{member.name} {what}", "its log was begun anew since")
        facts.members[entry.node_id] = replace(member, boot=new, relearn=True)
        facts.log_resets[entry.node_id] = LogReset(entry.node_id, context.index)
        return done("new-store")
    reason = _stale_boot_refusal(member, entry)
    if reason is not None:
        return reason
    facts.members[entry.node_id] = replace(member, boot=new)
    return done("restarted")


def _stale_boot_refusal(member: Member, entry: RegisterBoot) -> Result | None:
    """Return a refusal if a starting node's disk state is a clone, or predates its last start known to the cluster.

    A higher start counter proves nothing, because an old copy reaches it if it is started often enough.
    """
    known, new = member.boot, entry.boot
    boots = f"start {new.counter}, known is {known.counter}"
    if entry.copied:
        return refused("fenced.old", f"{member.name} comes back from a copy of its home", boots)
    if known in entry.follows:
        return None
    if entry.follows or new.counter < known.counter:
        return refused("fenced.old", f"{member.name} comes back with old state", boots)
    if new.counter == known.counter:
        return refused("fenced.clone", f"{member.name} is running already", "another copy of this home started first")
    return None


def mark_seen(facts: Facts, entry: MarkSeen, context: Context) -> Result:
    for node_id in entry.node_ids:
        member = facts.active(node_id)
        if member is not None:
            facts.members[node_id] = replace(member, seen_alive=True)
    return done()


def mark_relearned(facts: Facts, entry: MarkRelearned, context: Context) -> Result:
    member = facts.active(entry.node_id)
    if member is None:
        return missing(f"no member {entry.node_id}")
    facts.members[entry.node_id] = replace(member, relearn=False)
    return done()


def mark_leaving(facts: Facts, entry: MarkLeaving, context: Context) -> Result:
    member = facts.members[context.proposer]
    if member.boot.counter != entry.boot_counter:
        return conflict(f"{member.name} is not stopping", "it has restarted since")
    facts.members[member.node_id] = replace(member, is_leaving=True)
    return done()


def mark_newer_data(facts: Facts, entry: MarkNewerData, context: Context) -> Result:
    member = facts.active(entry.node_id)
    if member is None:
        return missing(f"no member {entry.node_id}")
    facts.members[entry.node_id] = replace(member, has_newer_data=True)
    return done()


def set_main_node(facts: Facts, entry: SetMainNode, context: Context) -> Result:
    if entry.node_id is not None:
        member = facts.active(entry.node_id)
        if member is None:
            return missing(f"no member {entry.node_id}")
        if not member.is_always_on:
            return refused("member.main", f"{member.name} cannot be the main node", "it is not an always-on node")
        facts.mesh = replace(facts.founded, main_node=entry.node_id)
    if entry.waits_for_both is not None:
        facts.mesh = replace(facts.founded, waits_for_both=entry.waits_for_both)
    return done()


def mark_out(facts: Facts, entry: MarkOut, context: Context) -> Result:
    if facts.active(entry.node_id) is None:
        return missing(f"no member {entry.node_id}")
    facts.outs.setdefault(entry.node_id, Out(entry.node_id, context.time_ms, entry.reason))
    return done()


def mark_back(facts: Facts, entry: MarkBack, context: Context) -> Result:
    facts.outs.pop(entry.node_id, None)
    return done()


def rotate_key(facts: Facts, entry: RotateKey, context: Context) -> Result:
    newest = facts.newest_key(entry.key.purpose)
    expected = 1 if newest is None else newest.generation + 1
    if entry.key.generation != expected:
        return conflict(f"the {entry.key.purpose} key was rotated meanwhile", f"next is generation {expected}")
    untrusted = [share.node_id for share in entry.key.shares if not _may_hold_keys(facts.active(share.node_id))]
    if untrusted:
        return refused("key.share", "a mesh key is shared with trusted members only", untrusted[0])
    facts.keys[entry.key.purpose, expected] = replace(entry.key, created_ms=context.time_ms, retire=False)
    return done(str(expected))


def drop_key(facts: Facts, entry: DropKey, context: Context) -> Result:
    newest = facts.newest_key(entry.purpose)
    if newest is not None and newest.generation == entry.generation:
        return refused("key.newest", "the newest key stays")
    facts.keys.pop((entry.purpose, entry.generation), None)
    return done()


def raise_feature_level(facts: Facts, entry: RaiseFeatureLevel, context: Context) -> Result:
    behind = [
        member.name
        for member in facts.members.values()
        if member.status is not MemberStatus.REMOVED
        and member.trusted  # the others apply no entries, and one that claimed a low level could block the mesh
        and member.feature_level < entry.level
    ]
    if behind:
        # `min` keeps this deterministic: a replica restored from a snapshot has its members in another order.
        return refused("feature.behind", f"not every member knows level {entry.level}", min(behind))
    level = max(entry.level, facts.founded.feature_level)
    if facts.founded.feature_level < 31 <= level:
        facts.mesh = replace(facts.founded, unlisted_links_ms=context.time_ms)
    facts.mesh = replace(facts.founded, feature_level=level)
    return done(str(level))


def open_epoch(facts: Facts, entry: OpenEpoch, context: Context) -> Result:
    if entry.epoch <= facts.founded.epoch:
        return conflict("that epoch is past", f"the mesh is in epoch {facts.founded.epoch}")
    main_node = entry.survivor or facts.founded.main_node
    facts.mesh = replace(facts.founded, epoch=entry.epoch, main_node=main_node)
    if facts.mesh.feature_level >= 31:
        facts.mesh = replace(facts.mesh, recovered_ms=context.time_ms, recovered_index=context.index)
    return done(str(entry.epoch))


def _may_hold_keys(member: Member | None) -> bool:
    return member is not None and member.trusted


def _add_shares(facts: Facts, shares: tuple[KeyShare, ...]) -> None:
    for share in shares:
        key = facts.keys.get((share.purpose, share.generation))
        if key is not None and all(other.node_id != share.node_id for other in key.shares):
            facts.keys[key.purpose, key.generation] = replace(key, shares=(*key.shares, share))
