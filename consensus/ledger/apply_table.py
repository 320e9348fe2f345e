"""The function that applies each kind of entry to the cluster state."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from consensus.ledger import apply_apps, apply_credentials, apply_members
from consensus.ledger.ledger_entries import (
    AddInvite,
    Admit,
    AmendRelease,
    Assign,
    ChangeAccount,
    ChangeMaker,
    ChangeMember,
    CreateMesh,
    DropKey,
    EndUnlistedLinks,
    MarkBack,
    MarkLeaving,
    MarkNewerData,
    MarkOut,
    MarkRelearned,
    MarkSeen,
    Noop,
    OpenEpoch,
    OpenSession,
    PutApiToken,
    PutRelease,
    PutSecret,
    RaiseFeatureLevel,
    RegisterBoot,
    RemoveApp,
    RemoveMember,
    RemoveSecret,
    Result,
    RevokeApiToken,
    RotateKey,
    ScaleApp,
    SetApp,
    SetMainNode,
    TransferAccess,
    Unassign,
    VoidInvite,
)
from consensus.ledger.ledger_facts import (
    Context,
    Facts,
    done,
)

Apply = Callable[[Facts, Any, Context], Result]


def _noop(facts: Facts, entry: Noop, context: Context) -> Result:
    return done()


APPLY: dict[type, Apply] = {
    Noop: _noop,
    OpenSession: apply_credentials.open_session,
    CreateMesh: apply_members.create_mesh,
    AddInvite: apply_members.add_invite,
    VoidInvite: apply_members.void_invite,
    Admit: apply_members.admit,
    RemoveMember: apply_members.remove_member,
    ChangeMember: apply_members.change_member,
    RegisterBoot: apply_members.register_boot,
    MarkSeen: apply_members.mark_seen,
    MarkRelearned: apply_members.mark_relearned,
    MarkLeaving: apply_members.mark_leaving,
    MarkNewerData: apply_members.mark_newer_data,
    SetMainNode: apply_members.set_main_node,
    MarkOut: apply_members.mark_out,
    MarkBack: apply_members.mark_back,
    RotateKey: apply_members.rotate_key,
    DropKey: apply_members.drop_key,
    RaiseFeatureLevel: apply_members.raise_feature_level,
    EndUnlistedLinks: apply_credentials.end_unlisted_links,
    OpenEpoch: apply_members.open_epoch,
    PutRelease: apply_apps.put_release,
    SetApp: apply_apps.set_app,
    AmendRelease: apply_apps.amend_release,
    TransferAccess: apply_credentials.transfer_access,
    ScaleApp: apply_apps.scale_app,
    RemoveApp: apply_apps.remove_app,
    Assign: apply_apps.assign,
    Unassign: apply_apps.unassign,
    PutApiToken: apply_credentials.put_api_token,
    ChangeMaker: apply_credentials.change_maker,
    RevokeApiToken: apply_credentials.revoke_api_token,
    PutSecret: apply_credentials.put_secret,
    RemoveSecret: apply_credentials.remove_secret,
    ChangeAccount: apply_credentials.change_account,
}
