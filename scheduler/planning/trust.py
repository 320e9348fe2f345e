"""Decides whether an app's manifest allows it to run on a given untrusted node.

The same rule applies when replicas are placed and when an untrusted node is sent its assignments.
"""

from __future__ import annotations

from consensus.ledger.records import Member
from scheduler.manifest.manifest import Manifest


def may_run(manifest: Manifest, member: Member, is_hosted: bool) -> bool:
    """Return whether the manifest allows its replicas on this member."""
    return distrust(manifest, member, is_hosted) is None


def distrust(manifest: Manifest, member: Member, is_hosted: bool) -> str | None:
    """Return why the manifest does not allow its replicas on this member, or None if it does."""
    if member.trusted:
        return None
    if not manifest.untrusted and not manifest.hosted:
        if is_hosted:
            return "is a hosted node, and the manifest sets neither `untrusted: hosted` nor `untrusted: true`"
        return "is untrusted, and the manifest does not set `untrusted: true`"
    if manifest.hosted and not is_hosted:
        return "is untrusted and not hosted, and the manifest sets `untrusted: hosted`"
    if manifest.volume_app:
        return "is untrusted, and volumes are only on trusted nodes"
    return "is untrusted, and an exclusive app runs only on trusted nodes" if manifest.exclusive else None
