"""Finds and ends the access that a user or an API token has set up, when that user or token is removed.

It ends by default, and the caller can take it over. Where ending it could lock out someone else, because it is another
account or its maker is unknown, the removal is refused until the caller decides.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial

from daemon.accounts import store as accounts
from daemon.accounts.record import Account
from daemon.api.files.shares_handlers import end_unlisted, unlisted_before_ms
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.apps.git import following
from daemon.apps.git.follow_store import change_follow, read_follow
from daemon.apps.git.service import followed_apps
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.credentials import Dependent
from daemon.files.s3.keys import KeyStore, StoredKey
from daemon.web.auth import TOKEN_LABEL, USER_LABEL, granted, recorded_maker
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, DamagedError, FreecloudError, MissingError, UnavailableError, UsageError
from storage.index.index_entries import HandOverShares
from storage.index.index_rules import is_system_bucket
from storage.objects.shares import ShareLinks

ALL = "all"
KEYS_NAMED_MAX = 3
LOGINS_NAMED_MAX = 50


@dataclass(frozen=True, slots=True)
class Found:
    id: str
    text: str
    end: Callable[[], Awaitable[object]] | None  # None: the caller must keep it, or first end it with `command`
    hand_over: Callable[[str], Awaitable[object]] | None  # to this maker; None if it records none
    command: str = ""

    def document(self) -> Dependent:
        return {"id": self.id, "text": self.text, "end_with": self.command or None}


@asynccontextmanager
async def ending(call: Call, label: str, *, is_removal: bool = False) -> AsyncIterator[list[Dependent]]:
    """End what has this maker, except the ids in the query's `keep`, after the step that ends the maker itself.

    That step comes first, so that the maker adds nothing more and an unavailable bucket cannot delay it. A repeated
    request finishes an interrupted one. The yielded list receives what has ended.
    """
    services, name, ended = call.services, label.replace(":", " "), list[Dependent]()
    found = await find(services, label, is_removal=is_removal)
    kept = _kept(call, found)
    is_own = label in call.principal.maker.split()
    if kept and is_own and (is_removal or label.startswith(TOKEN_LABEL)):
        raise UsageError("cannot keep anything while removing yourself", hint="ask the owner or another admin")
    if undecided := [each for each in found if each.end is None and each.id not in kept]:
        choices = "; ".join(f"{each.text}: `--keep {each.id}`, or first `{each.command}`" for each in undecided)
        what = f"cannot remove {name} until you keep or end the access that it may have set up"
        raise ConflictError(what, why=choices, hint=f"`--keep {ALL}` keeps everything", code="user.dependents")
    for each in found:
        if each.id in kept and each.hand_over and (maker := recorded_maker(call.principal)):
            await each.hand_over(maker)
    try:
        yield ended
    except MissingError:  # an earlier request may have ended only the maker
        if not found:
            raise
    try:
        await services.files.indexes.refresh_all()
        unrecorded = [each for each in found if each.hand_over is None and each.id not in kept]
        if not is_own:
            kept = set()  # what was kept has another maker now
        await _end([*unrecorded, *_keys(services, label, None), *_follows(services, label, None)], kept, ended)
        await _end(await _links(services, label), kept, ended)
    except UnavailableError as error:
        done = "".join(f"; {each['text']} ended" for each in ended)
        what = f"the access of {name} has ended, but perhaps not all that it set up"
        raise UnavailableError(what, why=f"{error}{done}", hint=f"repeat the command for {name}") from error


def _kept(call: Call, found: list[Found]) -> set[str]:
    wanted, known = set(filter(None, call.query("keep").split(","))), {each.id for each in found}
    if unknown := wanted - known - {ALL}:
        why = f"what can be kept is: {', '.join(sorted(known)) or 'nothing'}"
        raise UsageError(f"cannot keep {min(unknown)[:80]!r}", why=why)
    return known if ALL in wanted else wanted


async def _end(found: list[Found], kept: set[str], ended: list[Dependent]) -> None:
    for each in found:
        if each.end is not None and each.id not in kept:
            await each.end()
            ended.append(each.document())


async def find(services: Services, label: str, *, is_removal: bool) -> list[Found]:
    """List what has this maker. For a user's removal, add the users it added, and what it could have made."""
    await services.files.indexes.refresh_all()
    account = _readable_account(services, label.removeprefix(USER_LABEL)) if is_removal else None
    found = [*_keys(services, label, account), *_follows(services, label, account)]
    with suppress(UnavailableError):  # `ending` looks again after the maker has ended, and then reports this
        found += await _links(services, label)
    if account is not None:
        found += _users(services, account)
        if "data" in granted((account.scope,)):
            found += await _sql_logins(services)
        if "data" in granted((account.scope,)) and account.created_ms <= unlisted_before_ms(services):
            text = "all share links from before the upgrade, whose makers are unknown"
            found.append(Found("unlisted", text, partial(end_unlisted, services), None))
    return found


def _readable_account(services: Services, name: str) -> Account | None:
    try:
        return accounts.read(services, name)
    except DamagedError:  # nobody can sign in to it, and it must remain removable
        return None


def _keys(services: Services, label: str, account: Account | None) -> Iterator[Found]:
    store = KeyStore(services.ledger, services.keys)

    async def hand_over(key: StoredKey, maker: str) -> None:
        await store.put(replace(key, maker=maker), replace=True, deadline=change_deadline(services))

    async def end(key: StoredKey) -> None:
        await store.remove(key.record_name, deadline=change_deadline(services))
        services.events.add("s3.key-removed", f"access key {key.access_key_id} removed with its maker")

    for key in store.readable_user_keys():
        key_id, buckets = key.access_key_id, "all buckets" if key.buckets is None else ", ".join(key.buckets)
        text = f"the S3 key {key.name or key_id} for {buckets}"
        if label in key.maker.split():
            yield Found(key_id, text, partial(end, key), partial(hand_over, key))
        elif not key.maker and account and account.scope == "admin" and account.created_ms <= key.created_ms:
            command = f"freecloud storage keys rm {key_id}"
            yield Found(key_id, f"{text}, whose maker is unknown", None, partial(hand_over, key), command)


async def _links(services: Services, label: str) -> list[Found]:
    files, found = services.files, []

    async def hand_over(bucket: str, maker: str) -> None:
        await files.change(bucket, HandOverShares(bucket, label, maker), change_deadline(services))

    now_ms = await services.leaders_clock.now_ms()
    for name in [bucket.name for bucket in files.buckets() if not is_system_bucket(bucket.name)]:
        keys = sorted(
            {link.key async for link, maker in ShareLinks(files).each(name, now_ms) if label in maker.split()}
        )
        if keys:
            text = f"the share links to {_first(keys, KEYS_NAMED_MAX)} in bucket {name}"
            found.append(Found(f"links:{name}", text, partial(hand_over, name, ""), partial(hand_over, name)))
    return found


def _follows(services: Services, label: str, account: Account | None) -> Iterator[Found]:
    async def hand_over(app: str, maker: str) -> None:
        await change_follow(services, app, lambda follow: replace(follow, maker=maker))

    pause = partial(following.paused, reason=f"the access of {label.replace(':', ' ')}, who set it up, has ended")
    for app in sorted(followed_apps(services.ledger.state)):
        follow = None
        with suppress(DamagedError):  # such a record deploys nothing, and `status` reports it
            follow = read_follow(services, app)
        if follow is None or follow.paused:
            continue
        text = f"the automatic deploys of {app} from {follow.source.url}"
        if label in follow.maker.split():
            yield Found(f"follow:{app}", text, partial(change_follow, services, app, pause), partial(hand_over, app))
        elif not follow.maker and account and "deploy" in granted((account.scope,)):
            command = f"freecloud git pause {app}"
            yield Found(f"follow:{app}", f"{text}, whose maker is unknown", None, partial(hand_over, app), command)


async def _sql_logins(services: Services) -> list[Found]:
    """List the SQL logins as one item. A user with `data` can change any of them, and none records a maker."""
    command = "freecloud db query 'ALTER ROLE NAME NOLOGIN'"
    try:
        names = await services.app_databases.other_logins(deadline=change_deadline(services))
    except FreecloudError as error:  # a database that is down must not make the user impossible to remove
        return [Found("logins", f"the SQL logins, which cannot be listed ({error.what})", None, None, command)]
    if not names:
        return []
    text = f"the SQL logins, whose makers are unknown ({_first(names, LOGINS_NAMED_MAX)})"
    return [Found("logins", text, None, None, command)]


def _first(names: list[str], limit: int) -> str:
    more = f" and {len(names) - limit} more" if len(names) > limit else ""
    return ", ".join(names[:limit]) + more


def _users(services: Services, account: Account) -> Iterator[Found]:
    """List the users who got their link from this one, and so may be the same person."""

    async def hand_over(name: str, maker: str) -> None:
        new = next((each.removeprefix(USER_LABEL) for each in maker.split() if each.startswith(USER_LABEL)), "")

        def decide(known: Account | None) -> accounts.Change:
            if known is None:
                raise accounts.no_such_user(name)
            return accounts.Change(replace(known, link_maker="" if new == name else new))

        await accounts.change(services, name, decide)

    for name in accounts.names(services):
        other = _readable_account(services, name)
        if other and other.password_hash and other.link_maker == account.name:  # an unused link ends by itself
            command = f"freecloud users remove {name}"
            yield Found(USER_LABEL + name, f"the user {name}", None, partial(hand_over, name), command)
