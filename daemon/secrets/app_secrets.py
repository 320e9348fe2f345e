"""Secrets that belong to one app, so that two apps can give the same variable different values.

One encrypted ledger record holds all secrets of an app as JSON. A whole `.env` file is therefore stored atomically, and
counts once against the mesh's limit on secrets. Pending values are in batches of the same format, which
`scheduler.manifest.app_secrets` describes.

Values from a compose file are marked, so that a later deploy can remove those that have left the file. It does so with
a tombstone in its batch, which hides the value from the new release only. `apps set --remove-secret` does the same.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Container, Iterable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from consensus.ledger.ledger_entries import NO_SECRET, PutSecret
from consensus.ledger.records import Release, ReleaseState
from daemon.base.clock import wall_ms
from daemon.secrets import earlier_values
from daemon.secrets.earlier_values import EARLIER_SECRETS, EarlierValue, ReleaseId
from daemon.secrets.records import delete_secret
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import ConflictError, DamagedError, ExhaustedError, FailedError, FreecloudError, MissingError
from scheduler.manifest.app_secrets import APP_SECRETS, batch_name, batch_numbers
from scheduler.manifest.manifest import decode_manifest
from scheduler.planning.model import serving_release

if TYPE_CHECKING:
    from consensus.ledger.ledger import Ledger


BYTES_MAX = 60 * 1024
"""Of one app's record. With the cipher's overhead, it stays below the ledger's limit for one secret."""

ATTEMPTS = 8

SECRETS_FOR_HISTORY_MAX = 900
"""A mesh with this many secrets starts no further record of earlier values, which leaves room for others."""

BY_USER, FROM_COMPOSE, REMOVED = 0, 1, 2
"""The origins of a variable. The first is not stored."""


class Variable(NamedTuple):
    """One secret of an app."""

    value: str
    updated_ms: int
    origin: int = BY_USER


Variables = dict[str, Variable]

Records = dict[int, Variables]
"""An app's batches by number, and its main record under `MAIN`."""

MAIN = 0


def expand_app_secrets(values: Mapping[str, str]) -> dict[str, str]:
    """Replace an app's record with its variables. Secrets that the manifest names, and DATABASE_URL, take priority."""
    own: Variables = {}
    named: dict[str, str] = {}
    for name, value in values.items():
        if name.startswith(APP_SECRETS):
            own |= _decode(value)
        else:
            named[name] = value
    return _values(own) | named


def release_variables(app: str, listed: Iterable[str], records: Mapping[str, bytes]) -> Variables:
    """Return the own secrets of a release that lists these names, from the records in a backup."""
    variables: Variables = {}
    for number in (MAIN, *batch_numbers(app, listed)):
        variables |= _decode(records.get(_record_name(app, number), b"{}").decode())
    return _live(variables)


async def remove_app_secrets(ledger: Ledger, app: str, *, deadline: float) -> None:
    """Delete the secrets of an app that was removed, so that a later app of that name does not get them.

    Raises:
        FailedError: They may still be stored.
    """
    try:
        await ledger.read_barrier(deadline=deadline)
        for number in _stored(ledger, app):
            await delete_secret(ledger, _record_name(app, number), deadline=deadline)
        if EARLIER_SECRETS + app in ledger.state.secrets:
            await delete_secret(ledger, EARLIER_SECRETS + app, deadline=deadline)
    except FreecloudError as error:
        what = f"{app} was removed, but its secrets may still be stored"
        raise FailedError(what, why=str(error), hint=f"see `freecloud secrets list --app {app}`") from error


class AppSecrets:
    """Reads and changes the secrets of apps."""

    def __init__(self, ledger: Ledger, sealed: SealedSecrets) -> None:
        self._ledger = ledger
        self._sealed = sealed

    def apps(self) -> list[str]:
        """List the apps that have a record, whether they are deployed yet or not."""
        names = self._ledger.state.secrets
        return sorted({name.split(":")[1] for name in names if name.startswith(APP_SECRETS)})

    def read(self, app: str) -> Variables:
        """Return the secrets that an app's next release would get, from this node's copy of the ledger."""
        records = self._records(app)
        return _live(records[MAIN] | records[max(records)])

    def active(self, app: str) -> dict[str, str]:
        """Return the values that the app's stable release has."""
        return _values(self._active(app, self._records(app)))

    def active_variables(self, app: str) -> Variables:
        """Return those values with their origins."""
        return _live(self._active(app, self._records(app)))

    def in_use(self, app: str) -> Variables:
        """Return the secrets of the app's stable release, and the pending ones that have no value there."""
        records = self._records(app)
        return self.read(app) | _live(self._active(app, records))

    def pending(self, app: str) -> list[str]:
        """Return the names of the secrets whose newest value the app's stable release does not have."""
        records = self._records(app)
        active, newest = _values(self._active(app, records)), records[max(records)]
        wanted = _values(newest)
        return sorted(name for name in newest if active.get(name) != wanted.get(name))

    def earlier(self, release: Release) -> dict[str, str | None]:
        """Return the values that a release last ran with, where they differ from those that it would get now."""
        app, records = release.app, self._records(release.app)
        now = _values(self._active(app, records))
        history = self._history(app)
        if self._stable_batch(app) in records.keys() - {MAIN} and release.number != self._serving(app):
            history = self._with_replaced(app, history, records, now)  # its promotion is still to come
        return earlier_values.differences(history, _id_of(release), now)

    def compose_values(self, app: str) -> dict[str, str]:
        """Return the values that the app's stable release has from a compose file."""
        active = self._active(app, self._records(app))
        return {name: each.value for name, each in active.items() if each.origin == FROM_COMPOSE}

    def would_change(self, app: str, values: Mapping[str, str], since_ms: int) -> bool:
        """Check whether `stage_compose` would give the next release other values than the stable one started with.

        Args:
            since_ms: The time of the stable release. What the user has set since then counts as a change.

        Raises:
            ExhaustedError: The values would be too large.
        """
        records = self._records(app)
        wanted = _from_compose(records, values)
        _encode(app, wanted)
        is_newer = any(each.origin == BY_USER and each.updated_ms > since_ms for each in wanted.values())
        return is_newer or _values(wanted) != _values(self._active(app, records))

    def preview(self, app: str, values: Mapping[str, str]) -> Variables:
        """Return what `read` would return after `update` or `stage`, without storing anything.

        Raises:
            ExhaustedError: They would be too large.
        """
        variables = _merged(self.read(app), values)
        _encode(app, variables)
        return variables

    async def update(self, app: str, values: Mapping[str, str], *, deadline: float) -> None:
        """Set these secrets for every release, in place of any pending values. Keep the app's others."""

        def updated(records: Records) -> Records:
            return {
                number: _merged(known, {name: values[name] for name in values if number == MAIN or name in known})
                for number, known in records.items()
            }

        await self._change(app, updated, deadline)

    async def adopt(self, app: str, variables: Mapping[str, Variable], *, deadline: float) -> None:
        """Give every release those of these secrets that the app does not have. Pending values stay pending."""
        await self._change(app, lambda records: records | {MAIN: {**variables, **records[MAIN]}}, deadline)

    async def stage(self, app: str, values: Mapping[str, str], *, removed: Iterable[str] = (), deadline: float) -> None:
        """Set these secrets, and remove others, for the app's next release only."""
        tombstones = dict.fromkeys(removed, Variable("", wall_ms(), REMOVED))
        await self._stage(
            app, lambda records: _merged(records[MAIN] | records[max(records)], values) | tombstones, deadline
        )

    async def make_pending(self, app: str, earlier: Mapping[str, str | None], *, deadline: float) -> None:
        """Undo a promotion. These secrets get their earlier values, or none, and the newer values are pending again."""
        if not earlier:
            return
        await self._ledger.read_barrier(deadline=deadline)
        newer = _values(self.read(app))
        values = {name: value for name, value in earlier.items() if value is not None}

        def restored(records: Records) -> Records:
            others = _without(records, earlier)
            return others | {MAIN: _merged(others[MAIN], values)}

        await self._change(app, restored, deadline)
        pending = {name: newer[name] for name in earlier if name in newer}
        await self.stage(app, pending, removed=values.keys() - newer.keys(), deadline=deadline)

    async def restore(self, app: str, earlier: Mapping[str, str | None], *, deadline: float) -> None:
        """Give every release these values, and remove the secrets that have None. Pending values stay pending."""

        def restored(records: Records) -> Records:
            main = dict(records[MAIN])
            for name, value in earlier.items():
                if value is None:
                    main.pop(name, None)
                else:
                    main[name] = Variable(value, wall_ms(), main[name].origin if name in main else BY_USER)
            return records | {MAIN: main}

        await self._change(app, restored, deadline)

    async def note_last_start(self, app: str, *, deadline: float) -> None:
        """Before the stable release is left, forget the values that it had before its replicas last started."""
        state = self._ledger.state
        if (
            EARLIER_SECRETS + app not in state.secrets
            or (release := state.releases.get((app, self._serving(app)))) is None
        ):
            return
        own = [each for each in state.assignments.values() if (each.app, each.release) == (app, release.number)]
        if own:
            started_ms = min(each.created_ms for each in own)
            await self._change_history(
                app, lambda history: earlier_values.after_start(history, _id_of(release), started_ms), deadline
            )

    async def stage_compose(self, app: str, values: Mapping[str, str], *, deadline: float) -> None:
        """Give the app's next release these values in place of all earlier ones from a compose file."""
        await self._stage(app, lambda records: _from_compose(records, values), deadline)

    async def replace_all(self, app: str, variables: Mapping[str, Variable], *, deadline: float) -> None:
        """Give every release exactly these secrets, and drop all pending ones."""
        await self._change(app, lambda records: {MAIN: dict(variables)}, deadline)

    async def _stage(self, app: str, wanted: Callable[[Records], Variables], deadline: float) -> None:
        def staged(records: Records) -> Records:
            newest, listed = max(records), self._listed_batches(app).values()
            known = records[MAIN] | records[newest]
            changed = {name: each for name, each in wanted(records).items() if each != known.get(name)}
            if not changed:
                return records
            kept = {number: each for number, each in records.items() if number == MAIN or number in listed}
            return kept | {max([newest, *listed]) + 1: changed if newest == MAIN else records[newest] | changed}

        await self._change(app, staged, deadline)

    async def promote(self, app: str, *, deadline: float) -> None:
        """Merge the batch of the app's stable release into the main record, where every release finds its values.

        This must precede a rollback or a deploy, because the next stable release may not list that batch.
        """
        await self._ledger.read_barrier(deadline=deadline)
        if batch_name(app, self._stable_batch(app)) in self._ledger.state.secrets:
            await self._change(app, lambda records: records, deadline)

    async def remove(self, app: str, name: str, *, deadline: float) -> None:
        """Remove one secret, with its pending value.

        Raises:
            MissingError: The app has no such secret.
        """
        await self._ledger.read_barrier(deadline=deadline)
        if name not in self.read(app):
            raise MissingError(f"app {app} has no secret {name!r}", hint=f"see `freecloud secrets list --app {app}`")
        await self._change(app, lambda records: _without(records, [name]), deadline)

    async def discard(self, app: str, name: str | None, *, deadline: float) -> list[str]:
        """Remove one pending value, or all of them, and return their names. The stable release's values stay.

        Raises:
            MissingError: That secret has no pending value.
            ConflictError: A release is being rolled out with pending values.
        """
        await self.promote(app, deadline=deadline)
        names = [each for each in self.pending(app) if name in (None, each)]
        if name is not None and not names:
            hint = f"see `freecloud secrets list --app {app}`"
            raise MissingError(f"app {app} has no pending value for {name!r}", hint=hint)

        def discarded(records: Records) -> Records:
            known = self._ledger.state.apps.get(app)
            if (
                known
                and known.state is ReleaseState.ROLLING
                and self._listed_batches(app).get(known.current) in records
            ):
                raise ConflictError(
                    f"cannot discard the pending secrets of {app}",
                    why=f"release {known.current} is being rolled out with them",
                    hint="wait until the deploy ends",
                )
            return _without(records, names) | {MAIN: records[MAIN]}

        if names:
            await self._change(app, discarded, deadline)
        return names

    def _records(self, app: str) -> Records:
        texts = {number: self._sealed.plain(_record_name(app, number)) for number in _stored(self._ledger, app)}
        return {MAIN: {}} | {number: _decode(text.decode()) for number, text in texts.items()}

    def _serving(self, app: str) -> int:
        known = self._ledger.state.apps.get(app)
        return 0 if known is None else serving_release(known)

    def _release_ids(self, app: str) -> list[ReleaseId]:
        return [_id_of(each) for each in self._ledger.state.releases.values() if each.app == app]

    def _history(self, app: str) -> list[EarlierValue]:
        if EARLIER_SECRETS + app not in self._ledger.state.secrets:
            return []
        try:
            return earlier_values.decode_history(self._sealed.plain(EARLIER_SECRETS + app))
        except DamagedError:  # it must block neither a rollback nor a new value
            return []

    def _with_replaced(
        self, app: str, history: list[EarlierValue], before: Records, after: Mapping[str, str]
    ) -> list[EarlierValue]:
        """Add the values that leave the main record, for the releases that did not have their own in a batch."""
        old, batches = _values(before[MAIN]), self._listed_batches(app)
        for name in sorted(old.keys() | after.keys()):
            if old.get(name) != after.get(name):
                with_own = {number for number, batch in batches.items() if name in before.get(batch, {})}
                users = [each for each in self._release_ids(app) if each[0] not in with_own]
                history = earlier_values.with_replaced(history, {name: old.get(name)}, users, wall_ms())
        return history

    async def _change_history(
        self, app: str, change: Callable[[list[EarlierValue]], list[EarlierValue]], deadline: float
    ) -> None:
        name, ledger = EARLIER_SECRETS + app, self._ledger
        for _ in range(ATTEMPTS):
            stored, before = ledger.state.secrets.get(name), self._history(app)
            after = earlier_values.only_for(change(before), self._release_ids(app))
            is_full = stored is None and len(ledger.state.secrets) >= SECRETS_FOR_HISTORY_MAX
            if after == before or is_full:
                return
            record = self._sealed.seal(name, earlier_values.encode_history(after))
            try:
                committed = await ledger.propose(
                    PutSecret(record, stored.mark if stored else NO_SECRET), deadline=deadline
                )
            except ConflictError:
                await ledger.read_barrier(deadline=deadline)
                continue
            await ledger.wait_index(committed.index, deadline=deadline)
            return
        raise ConflictError(f"cannot change the secrets of {app}", why="other clients keep changing them")

    def _active(self, app: str, records: Records) -> Variables:
        return records[MAIN] | records.get(self._stable_batch(app), {})

    def _listed_batches(self, app: str) -> dict[int, int]:
        """Return the batch that each release lists, by release number."""
        releases = [release for release in self._ledger.state.releases.values() if release.app == app]
        return {
            release.number: number
            for release in releases
            for number in batch_numbers(app, decode_manifest(release.manifest).secrets)
        }

    def _stable_batch(self, app: str) -> int:
        """Return the batch that the app's last stable release lists, or `MAIN`."""
        state = self._ledger.state
        release = state.releases.get((app, serving_release(state.apps[app]))) if app in state.apps else None
        return max(batch_numbers(app, decode_manifest(release.manifest).secrets if release else ()), default=MAIN)

    async def _change(self, app: str, change: Callable[[Records], Records], deadline: float) -> None:
        """Promote the stable release's batch, then apply a change. Applying the change twice must do no harm."""
        for _ in range(ATTEMPTS):
            await self._ledger.read_barrier(deadline=deadline)
            records, stable = self._records(app), self._stable_batch(app)
            if stable != MAIN and stable in records:
                later = {number: each for number, each in records.items() if number > stable}
                await self._write(app, records, later | {MAIN: _live(records[MAIN] | records[stable])}, deadline)
            elif await self._write(app, records, change(records), deadline):
                return
        raise ConflictError(f"cannot change the secrets of {app}", why="other clients keep changing them")

    async def _write(self, app: str, before: Records, after: Records, deadline: float) -> bool:
        """Store the difference with compare-and-set. Return False if another client or a key rotation came first.

        The order keeps every step safe. Existing batches change first, so that a promotion cannot bring back a replaced
        value. A new batch follows the main record, which its release needs. Records are deleted last, oldest first.
        """
        ledger = self._ledger
        marks = {number: ledger.state.secrets[_record_name(app, number)].mark for number in _stored(ledger, app)}
        for variables in after.values():
            _encode(app, after[MAIN] | variables)  # a promotion must fit too
        if (new := _values(after[MAIN])) != _values(before[MAIN]):
            await self._change_history(app, lambda history: self._with_replaced(app, history, before, new), deadline)
        has_values = any(after.values())
        for number in dict.fromkeys([*marks, MAIN, *after]):
            if number in after and (after[number] != before[number] if number in marks else has_values):
                record = self._sealed.seal(_record_name(app, number), _encode(app, after[number]))
                try:
                    committed = await ledger.propose(PutSecret(record, marks.get(number, NO_SECRET)), deadline=deadline)
                except ConflictError:
                    return False
                await ledger.wait_index(committed.index, deadline=deadline)
        for number in marks:
            is_needed = (has_values or app in ledger.state.apps) if number == MAIN else after.get(number)
            if not is_needed:
                await delete_secret(ledger, _record_name(app, number), deadline=deadline)
        return True


def _id_of(release: Release) -> ReleaseId:
    return release.number, release.created_ms


def _record_name(app: str, number: int) -> str:
    return APP_SECRETS + app if number == MAIN else batch_name(app, number)


def _stored(ledger: Ledger, app: str) -> list[int]:
    """List an app's records: the batches, oldest first, and then the main one."""
    names = ledger.state.secrets
    return batch_numbers(app, names) + ([MAIN] if APP_SECRETS + app in names else [])


def _without(records: Records, names: Container[str]) -> Records:
    return {number: {name: each[name] for name in each if name not in names} for number, each in records.items()}


def _merged(known: Variables, values: Mapping[str, str], origin: int = BY_USER) -> Variables:
    now, before = wall_ms(), {name: (each.value, each.origin) for name, each in known.items()}
    changed = {name: value for name, value in values.items() if before.get(name) != (value, origin)}
    return known | {name: Variable(value, now, origin) for name, value in changed.items()}


def _from_compose(records: Records, values: Mapping[str, str]) -> Variables:
    """Return the next release's variables, with these values and with tombstones for the compose file's former ones."""
    known = records[MAIN] | records[max(records)]
    gone = [name for name, each in known.items() if each.origin == FROM_COMPOSE and name not in values]
    own = {name: each for name, each in records[MAIN].items() if each.origin == BY_USER}  # hidden by a failed deploy
    tombstone = Variable("", wall_ms(), REMOVED)
    return _merged(known, values, FROM_COMPOSE) | {name: own.get(name, tombstone) for name in gone}


def _live(variables: Variables) -> Variables:
    return {name: each for name, each in variables.items() if each.origin != REMOVED}


def _values(variables: Variables) -> dict[str, str]:
    return {name: each.value for name, each in _live(variables).items()}


def _encode(app: str, variables: Variables) -> bytes:
    fields = {name: each[:2] if each.origin == BY_USER else each for name, each in variables.items()}
    encoded = json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode()
    if len(encoded) > BYTES_MAX:
        why = f"they take {len(encoded)} bytes, and the limit is {BYTES_MAX >> 10} KiB"
        hint = "store large values with `freecloud secrets set NAME`, and list them under `secrets:` in app.yaml"
        raise ExhaustedError(f"the secrets of {app} are too large", why=why, hint=hint, code="limit.secret")
    return encoded


def _decode(text: str) -> Variables:
    return {name: Variable(*fields) for name, fields in json.loads(text).items()}
