"""The state machine that replaces a hosting provider's API token. No I/O; its state is stored with the token.

    auto --claim--> creating --store--> verifying --switch--> revoking --finish--> auto or leftover
                        |                   |
                        +-----discard-------+--> discarding --finish--> refused

Each transition is one compare-and-set on the vault entry, and `token` works in every state.

New tokens are named `freecloud-SERIES-NUMBER-NONCE`. The series is random for each login. Each claim takes the next
number, also one that takes over from a killed or slow rotator, and the nonce tells a rotator whether its own claim won.
A token can be stored only while its name is the claimed one. So once a claim is written, a token with a lower number
that is not in use can never come into use. Revoking it is safe even for a rotator whose copy of the entry is old.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace

from scheduler.providers.adapter import Account, TokenInfo
from scheduler.providers.credential import Credential
from scheduler.providers.rotation_policy import AUTO, CREATING, DISCARDING, LEFTOVER, OFF, REFUSED, REVOKING, VERIFYING

NAME = re.compile(r"freecloud-([0-9a-f]{12})-([0-9]{1,9})-[0-9a-f]{8}")
ENTROPY_BYTES = 10

KEEP = "(keep)"
"""The `old_token_id` of a token whose owner opted out of rotation, and then asked for one. It is never revoked."""


def claim(credential: Credential, account: Account, token_id: str, entropy: bytes) -> Credential:
    """Choose the new token's name. `account` and `token_id` are the provider's answers about the current token."""
    series, number = _parse(credential.next_name) or (entropy[:6].hex(), 0)
    is_takeover = credential.rotation in (CREATING, VERIFYING)
    old_token_id = KEEP if credential.rotation == OFF else credential.old_token_id if is_takeover else token_id
    default = account.workspaces[0].id if account.workspaces else ""
    return replace(
        credential,
        rotation=CREATING,
        next_name=f"freecloud-{series}-{number + 1}-{entropy[6:ENTROPY_BYTES].hex()}",
        next_token="",
        next_token_id="",
        old_token_id=old_token_id,
        account=credential.account or account.name,
        workspace=credential.workspace or default,  # the new token may have another default
    )


def is_claimed(credential: Credential, name: str) -> bool:
    """Return whether the token with this name is still the one to store."""
    return credential.rotation == CREATING and credential.next_name == name


def store(credential: Credential, created: TokenInfo) -> Credential:
    return replace(credential, rotation=VERIFYING, next_token=created.secret, next_token_id=created.id)


def reaches_workspace(credential: Credential, account: Account) -> bool:
    """Return whether a token with this account can replace the current one."""
    known = {each for workspace in account.workspaces for each in (workspace.id, workspace.name)}
    return not credential.workspace or credential.workspace in known


def switch(credential: Credential) -> Credential:
    """Start using the new token. `issued_ms` changes only when the old one is revoked."""
    return replace(
        credential,
        rotation=REVOKING,
        token=credential.next_token,
        token_id=credential.next_token_id,
        token_name=credential.next_name,
        is_rotated=True,
        expires_ms=0,
        next_token="",
        next_token_id="",
    )


def discard(credential: Credential) -> Credential:
    """Give up the new token, because the provider refused to create it or it does not work."""
    return replace(credential, rotation=DISCARDING, next_token="", next_token_id="")


def revocable(credential: Credential, listed: Iterable[TokenInfo]) -> list[str]:
    """Return the ids of the listed tokens that earlier rotations created and that can never come into use."""
    claimed = _parse(credential.next_name)
    if claimed is None:
        return []
    series, number = claimed
    last = number if credential.rotation == DISCARDING else number - 1
    return [
        token.id
        for token in listed
        if (found := _parse(token.name)) is not None
        and found[0] == series
        and found[1] <= last
        and token.name != credential.token_name
    ]


def may_have_unused(credential: Credential) -> bool:
    """Return whether the new token had predecessors in its series, which may have been created but never stored."""
    claimed = _parse(credential.next_name)
    return claimed is not None and claimed[1] > 1 and credential.rotation == REVOKING


def created_by_rotation(credential: Credential, listed: Iterable[TokenInfo]) -> list[str]:
    """Return the ids of all tokens that rotations of this credential created, with the one in use last."""
    prefix = name_prefix(credential)
    own = [token.id for token in listed if prefix and NAME.fullmatch(token.name) and token.name.startswith(prefix)]
    in_use = credential.token_id if credential.is_rotated else ""
    others = dict.fromkeys(each for each in (*own, credential.next_token_id) if each != in_use)
    return [each for each in (*others, in_use) if each]


def finish(credential: Credential, now_ms: int, *, has_leftover: bool) -> Credential:
    if credential.rotation == DISCARDING:
        is_opted_out = credential.old_token_id == KEEP
        return replace(credential, rotation=OFF if is_opted_out else REFUSED, old_token_id="")
    issued_ms = now_ms + (now_ms == credential.issued_ms)  # other rotators see the end by this change
    return replace(credential, rotation=LEFTOVER if has_leftover else AUTO, issued_ms=issued_ms, old_token_id="")


def name_prefix(credential: Credential) -> str:
    """Return the start of the names of this credential's tokens, or "" if it was never rotated."""
    claimed = _parse(credential.next_name)
    return f"freecloud-{claimed[0]}-" if claimed else ""


def _parse(name: str) -> tuple[str, int] | None:
    found = NAME.fullmatch(name)
    return (found[1], int(found[2])) if found else None
