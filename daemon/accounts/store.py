"""Reads and changes accounts. Each is an internal secret, so that encryption, key rotation and backups cover it."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace

from consensus.ledger.ledger_entries import NO_SECRET, ChangeAccount
from consensus.ledger.makers import is_revoked
from consensus.ledger.records import APP_SCOPE, ApiToken
from daemon.accounts import PREFIX
from daemon.accounts.record import Account
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.secrets.records import ATTEMPTS, read_secret
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, MissingError


@dataclass(frozen=True, slots=True)
class Change:
    """A new state of an account. The other fields are as in `ChangeAccount`."""

    account: Account
    revoke_all: bool = False
    revoked: tuple[str, ...] = ()
    session: ApiToken | None = None
    life_ms: int = 0


def names(core: NodeCore) -> list[str]:
    return sorted(name.removeprefix(PREFIX) for name in core.ledger.state.secrets if name.startswith(PREFIX))


def read(core: NodeCore, name: str) -> Account | None:
    content = read_secret(core.ledger, core.keys, PREFIX + name)
    return None if content is None else Account.decode(content)


def link_maker(core: NodeCore, account: Account) -> Account | None:
    return read(core, account.link_maker) if account.link_maker else None


def has_link(core: NodeCore, account: Account, now_ms: int) -> bool:
    """Check that an account's link has not expired, and has not ended with the user or the token that created it."""
    has_ended = is_revoked(account.link_token, core.ledger.state.tokens)
    return not has_ended and account.has_link(now_ms, link_maker(core, account))


def limited_to(core: NodeCore, app: str, along_with: Iterable[str] = ()) -> list[str]:
    """Return the names of this app's users who have no right but to it and to the apps in `along_with`."""
    scopes = {APP_SCOPE + each for each in (app, *along_with)}
    accounts = filter(None, (read(core, name) for name in names(core)))
    return [each.name for each in accounts if APP_SCOPE + app in each.scopes and scopes.issuperset(each.scopes)]


def tokens_of(core: NodeCore, name: str) -> list[ApiToken]:
    """Return a user's sessions and tokens, oldest first."""
    own = [token for token in core.ledger.state.tokens.values() if token.user == name]
    return sorted(own, key=lambda token: token.created_ms)


async def change(core: NodeCore, name: str, decide: Callable[[Account | None], Change]) -> Account:
    """Commit what `decide` makes of the current account. It is called again if another change came first."""
    ledger, deadline = core.ledger, change_deadline(core)
    for _ in range(ATTEMPTS):
        await ledger.read_barrier(deadline=deadline)
        stored = ledger.state.secrets.get(PREFIX + name)
        new = decide(read(core, name))
        record = SealedSecrets(ledger, core.keys).seal(PREFIX + name, new.account.encode())
        mark = stored.mark if stored else NO_SECRET
        entry = ChangeAccount(name, PREFIX + name, record, mark, new.revoke_all, new.revoked, new.session, new.life_ms)
        try:
            committed = await ledger.propose(entry, deadline=deadline)
        except ConflictError:
            continue
        await ledger.wait_index(committed.index, deadline=deadline)
        return new.account
    raise ConflictError("cannot change the account", why="other requests keep changing it", hint="try again")


async def remove(core: NodeCore, name: str) -> None:
    """Remove an account with its sessions and tokens, even if it cannot be decrypted."""
    ledger, deadline = core.ledger, change_deadline(core)
    await ledger.read_barrier(deadline=deadline)
    if PREFIX + name not in ledger.state.secrets:
        raise no_such_user(name)
    committed = await ledger.propose(ChangeAccount(name, PREFIX + name, None, b"", revoke_all=True), deadline=deadline)
    await ledger.wait_index(committed.index, deadline=deadline)


async def withdraw_app(core: NodeCore, app: str) -> list[str]:
    """Take an app away from its users. Remove those who have no other, and return their names."""
    scope, removed = APP_SCOPE + app, []

    def without_app(account: Account | None) -> Change:
        if account is None or account.scopes == (scope,):
            raise MissingError("the user has no other app")
        return Change(replace(account, scope=" ".join(each for each in account.scopes if each != scope)))

    for name in [name for name in names(core) if (account := read(core, name)) and scope in account.scopes]:
        try:
            await change(core, name, without_app)
        except MissingError:
            with suppress(MissingError):  # removed meanwhile
                await remove(core, name)
                removed.append(name)
    return removed


async def rename_app(core: NodeCore, app: str, new: str) -> None:
    """Give an app's users its new name in place of the old one."""

    def renamed(account: Account | None) -> Change:
        if account is None:
            raise MissingError("the user was removed")
        scopes = (APP_SCOPE + new if each == APP_SCOPE + app else each for each in account.scopes)
        return Change(replace(account, scope=" ".join(dict.fromkeys(scopes))))

    for name in [name for name in names(core) if (account := read(core, name)) and APP_SCOPE + app in account.scopes]:
        with suppress(MissingError):
            await change(core, name, renamed)


def no_such_user(name: str) -> MissingError:
    return MissingError(f"user {name[:40]!r} not found", hint="see `freecloud users list`")
