"""Replaces a hosting provider's stored API token with a new one.

It makes the provider calls and vault writes for the state machine in `scheduler.providers.rotation`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from daemon.documents.provider_tasks import Rotation
from daemon.providers.login import check_login, identify, select_workspace, token_credential
from daemon.providers.login_refresh import force_refresh, now_ms, read_login, update_login
from daemon.providers.session import Progress
from mesh.errors import (
    ConflictError,
    FreecloudError,
    MissingError,
    OutcomeUnknown,
    RefusedError,
    UsageError,
)
from scheduler.providers import rotation
from scheduler.providers import rotation_policy as policy
from scheduler.providers.adapter import TokenInfo, TokenIssuer
from scheduler.providers.catalog import PROVIDERS, open_adapter
from scheduler.providers.credential import Credential

if TYPE_CHECKING:
    from daemon.providers.vault import Entry, Vault

MANUAL = "rotation.manual"
STEPS_MAX = 30
VERIFY_PAUSES_S = (0.5, 1.5)
"""A provider may need a moment before all of its servers know a new token."""


def rotate(
    vault: Vault,
    provider: str,
    *,
    progress: Progress,
    if_issued_ms: int | None = None,
    is_attended: bool = True,
    clock: Callable[[], int] = now_ms,
) -> Rotation:
    """Replace a stored credential with a new one, or finish an earlier attempt.

    Args:
        if_issued_ms: Do nothing if the credential has another `issued_ms`, because it has been replaced since.
        is_attended: Whether a user reads the notices. If not, `status` reports a token that was left valid.

    Raises:
        RefusedError: With the code "rotation.manual", if the user has to supply the new token.
        ConflictError: Another process took the rotation over.
    """
    credential, known = read_login(vault, provider).credential, PROVIDERS[provider]
    if if_issued_ms is not None and (
        credential.issued_ms != if_issued_ms or not policy.is_automatic(known, credential.kind, credential.rotation)
    ):
        return {"provider": provider, "outcome": "unchanged", "notices": []}
    if policy.can_refresh(known, credential.kind):
        progress(f"refreshing the {known.title} login")
        force_refresh(vault, provider)
        return {"provider": provider, "outcome": "refreshed", "notices": []}
    if not known.rotates:
        raise manual_error(provider, "its API cannot create tokens")
    if not credential.account:  # an entry from the dashboard may give its workspace by name
        check_login(vault, provider)
    return _Rotator(vault, credential, progress, is_attended, clock).run()


class _Rotator:
    """One attempt to rotate a token. Each step rereads the vault entry, so it can resume an interrupted attempt."""

    def __init__(
        self, vault: Vault, first: Credential, progress: Progress, is_attended: bool, clock: Callable[[], int]
    ) -> None:
        self._vault = vault
        self._first = first
        self._provider = PROVIDERS[first.provider]
        self._progress = progress
        self._is_attended = is_attended
        self._clock = clock
        self._name = ""  # the name that this run claimed
        self._created: TokenInfo | None = None
        self._refusal = ""
        self._notices: dict[str, None] = {}

    def run(self) -> Rotation:
        for _ in range(STEPS_MAX):
            entry = self._vault.read(self._provider.name)
            self._revoke_if_superseded(entry)
            entry = entry or read_login(self._vault, self._provider.name)
            if (result := self._result(entry.credential)) is not None:
                return result
            try:
                changed = self._step(entry)
            except RefusedError:
                if read_login(self._vault, self._provider.name).credential.token == entry.credential.token:
                    raise
                continue  # another run has revoked the token that this step used
            with suppress(ConflictError, OutcomeUnknown):  # the next read tells what was written
                self._vault.write(changed, entry.revision)
        raise self._taken_over()

    def _result(self, credential: Credential) -> Rotation | None:
        """Return the result if nothing is left to do."""
        is_new = credential.next_name != self._first.next_name
        if credential.rotation in (policy.CREATING, policy.VERIFYING) and is_new and credential.next_name != self._name:
            raise self._taken_over()
        if credential.rotation in policy.UNFINISHED:
            return None
        if credential.issued_ms != self._first.issued_ms:
            return {"provider": self._provider.name, "outcome": "rotated", "notices": list(self._notices)}
        has_run = is_new or self._first.rotation in policy.UNFINISHED
        if has_run and credential.rotation in (policy.REFUSED, policy.OFF):
            raise manual_error(
                self._provider.name, self._refusal or "this token cannot create a working token", self._notices
            )
        return None

    def _step(self, entry: Entry) -> Credential:
        credential = entry.credential
        # A keeper that was removed during an earlier run may know that run's new token.
        is_exposed = entry.rotate_early and credential.next_name != self._name
        if credential.rotation == policy.VERIFYING and not is_exposed:
            return self._verify(credential)
        if credential.rotation in (policy.REVOKING, policy.DISCARDING):
            return self._revoke(credential, is_exposed)
        if rotation.is_claimed(credential, self._name):
            return self._create(credential)
        issuer = _issuer(credential, credential.token)
        account, token_id = issuer.whoami(), credential.token_id or issuer.current_token_id()
        claimed = rotation.claim(credential, account, token_id, os.urandom(rotation.ENTROPY_BYTES))
        self._name, self._created = claimed.next_name, None
        return claimed

    def _create(self, credential: Credential) -> Credential:
        if self._created is None:
            if self._first.rotation == policy.CREATING:
                self._revoke_unused(credential)  # or each failed attempt could leave one more
            self._progress(f"creating the token {self._name} at {self._provider.title}")
            issuer = _issuer(credential, credential.token)
            try:
                self._created = issuer.create_token(self._name)
            except RefusedError as error:
                issuer.whoami()  # raises if the token itself has stopped working
                self._refusal = error.why
                return rotation.discard(credential)
        return rotation.store(credential, self._created)

    def _verify(self, credential: Credential) -> Credential:
        self._progress("checking the new token")
        for pause_s in (0, *VERIFY_PAUSES_S):
            time.sleep(pause_s)
            try:
                account = _issuer(credential, credential.next_token).whoami()
            except RefusedError as error:
                self._refusal = f"the token that it created does not work ({error.why})"
                continue
            if rotation.reaches_workspace(credential, account):
                return rotation.switch(credential)
            self._refusal = "the token that it created does not reach the workspace"
        return rotation.discard(credential)

    def _revoke(self, credential: Credential, is_exposed: bool) -> Credential:
        leftover = policy.leftover_notice(self._provider)
        if credential.rotation == policy.REVOKING and not self._revoke_old(credential):
            self._notices[leftover] = None
        self._revoke_unused(credential)
        has_leftover = leftover in self._notices and not self._is_attended
        finished = rotation.finish(credential, self._clock(), has_leftover=has_leftover)
        return replace(finished, issued_ms=credential.issued_ms) if is_exposed else finished  # then it is still due

    def _revoke_old(self, credential: Credential) -> bool:
        if credential.old_token_id in ("", rotation.KEEP, credential.token_id):
            return False
        self._progress("revoking the old token")
        try:
            _issuer(credential, credential.token).revoke_token(credential.old_token_id)
        except RefusedError:
            return False
        return True

    def _revoke_unused(self, credential: Credential) -> None:
        """Revoke the tokens of runs that were killed between creating and storing one."""
        issuer = _issuer(credential, credential.token)
        try:
            for token_id in rotation.revocable(credential, issuer.list_tokens()):
                issuer.revoke_token(token_id)
        except RefusedError:
            if rotation.may_have_unused(credential):
                self._notices[_unused_notice(credential)] = None

    def _revoke_if_superseded(self, entry: Entry | None) -> None:
        """Revoke this run's new token if it was not stored, and never can be."""
        created, now = self._created, entry.credential if entry else None
        if created is None or (now and rotation.is_claimed(now, self._name)):
            return
        self._created = None
        if now is None or created.secret not in (now.token, now.next_token):
            with suppress(RefusedError):  # the run that took over has revoked it
                _issuer(self._first, created.secret).revoke_token(created.id)

    def _taken_over(self) -> FreecloudError:
        what = f"another process is rotating the {self._provider.title} token"
        return ConflictError(what, hint="see `freecloud vault list` in a moment", code="rotation.busy")


def replace_token(vault: Vault, provider: str, token: str) -> Rotation:
    """Store a token that the user created in place of the current one, which only the user can delete.

    Raises:
        UsageError: It is the current token, or it does not reach the login's workspace.
    """
    old, new, known = read_login(vault, provider).credential, token_credential(provider, token), PROVIDERS[provider]
    if new.token == old.token:
        raise UsageError(
            f"this is the {known.title} token that is stored now", hint=f"create one at {known.token_page}"
        )
    account = identify(provider, new.token)
    try:
        login = select_workspace(provider, account, old.workspace)
    except UsageError as error:
        hint = f"to change the account or workspace, run `freecloud auth login --provider {provider}`"
        raise UsageError(f"the new {known.title} token is for another workspace", why=error.what, hint=hint) from None
    state = policy.OFF if old.rotation == policy.OFF else policy.AUTO
    new = replace(new, account=login.account, workspace=login.workspace, rotation=state)

    def change(now: Credential) -> Credential | None:
        nonlocal old
        if now.token == new.token:
            return None
        old = now
        return new

    update_login(vault, provider, change)
    notices = revoke_own_tokens(old, new.token)
    if old.kind == "oauth":
        notices.append(f"revoke the old login in the settings of your {known.title} account")
    elif not old.is_rotated:
        notices.append(f"the old token is still valid; delete it at {known.token_page}")
    return {"provider": provider, "outcome": "replaced", "notices": notices}


def acknowledge_leftover(vault: Vault, provider: str) -> Rotation:
    """Return the notice about a token that an unattended rotation left valid, and end the warning in `status`."""
    update_login(
        vault, provider, lambda now: replace(now, rotation=policy.AUTO) if now.rotation == policy.LEFTOVER else None
    )
    return {"provider": provider, "outcome": "unchanged", "notices": [policy.leftover_notice(PROVIDERS[provider])]}


def revoke_own_tokens(credential: Credential, successor: str = "") -> list[str]:
    """Revoke the tokens that rotation created for a credential that has left the vault. Return notices about failures.

    Args:
        successor: A token of the same account, which is tried if the credential's own token is refused.
    """
    if not (credential.is_rotated or credential.next_name):
        return []
    title, why = PROVIDERS[credential.provider].title, ""
    for token in filter(None, (credential.token, successor)):
        try:
            issuer, listed = _issuer(credential, token), []
            with suppress(RefusedError):  # some tokens can revoke themselves, but not list
                listed = list(issuer.list_tokens())
            for token_id in rotation.created_by_rotation(credential, listed):
                issuer.revoke_token(token_id)
        except FreecloudError as error:
            why = error.why or error.what
        else:
            return []
    return [f"cannot revoke the tokens that freecloud created at {title}: {why}; {_unused_notice(credential, True)}"]


def _unused_notice(credential: Credential, is_all: bool = False) -> str:
    prefix, page = rotation.name_prefix(credential) or "freecloud-", PROVIDERS[credential.provider].token_page
    but = "" if is_all or not credential.token_name else f" except {credential.token_name}"
    return f"delete any token whose name starts with {prefix}{but} at {page}"


def _issuer(credential: Credential, token: str) -> TokenIssuer:
    adapter = open_adapter(credential.provider, lambda: token, credential.workspace)
    if not isinstance(adapter, TokenIssuer):
        raise MissingError(f"{PROVIDERS[credential.provider].title} has no API for tokens")
    return adapter


def manual_error(name: str, why: str, notices: Iterable[str] = ()) -> FreecloudError:
    """Return the error for a token that only the user can replace."""
    provider = PROVIDERS[name]
    hint = "; ".join([policy.manual_advice(provider, "token"), *notices])
    return RefusedError(f"cannot rotate the {provider.title} token automatically", why=why, hint=hint, code=MANUAL)
