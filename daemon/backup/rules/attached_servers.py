"""Saves and restores the addresses of attached PostgreSQL servers, but not their data."""

from __future__ import annotations

from collections.abc import Iterable

from daemon.backup.context import BackupContext
from daemon.backup.records import WARNING, BackupRules, Fields, Record, Stage, Step
from daemon.sql import attaching, direct_access
from daemon.web.validation import schema
from mesh.errors import FreecloudError
from query.attached.address import parse_url
from query.attached.instances import MANAGED
from scheduler.manifest.manifest import DIRECT

_SERVER = dict.fromkeys(("name", "url", "id"), "string")


async def _fetch(context: BackupContext) -> list[Record]:
    core, instances = context.core, context.instances
    records: list[Record] = []
    for name, (_, instance) in (await instances.read()).items():
        if instance.role == MANAGED:  # the `postgres` section has it
            continue
        if instance.secret not in core.ledger.state.secrets:
            records.append((WARNING, {"text": f"the attached server {name} is not in the backup: it has no URL"}))
        elif not instance.is_detaching:
            url = instances.sealed.plain(instance.secret).decode()
            fields = {"name": name, "url": url, "size_bytes": instance.size or None, "id": instance.id}
            allowed = {"allow_direct": True} if DIRECT + name in core.ledger.state.secrets else {}
            records.append(("attached_server", fields | allowed))
    return records


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    """Attach a server under a new id. A holder thus gets a new schema, and the old mesh's shards stay as they are."""
    name, size, address = fields["name"], fields.get("size_bytes"), parse_url(fields["url"])
    known = (await context.instances.read()).get(name)
    warnings = []
    if known is None or known[1].secret not in context.core.ledger.state.secrets:
        try:
            await attaching.attach(context.core, context.instances, name, address, size, known is not None)
        except FreecloudError as error:
            if error.stable_code not in ("instance.unreachable", "instance.refused"):
                raise
            if size is not None:  # it would be given shards that it cannot store
                cure = f"run `freecloud db attach {name} --size {size}` when it is back"
                return [f"the shard holder {name} was not attached: {error.why}; {cure}"]
            await attaching.store_instance(context.core, context.instances, name, address, None, known or (0, None))
            cure = f"if it has moved, run `freecloud db attach {name} --database --replace`"
            warnings.append(f"the attached database {name} does not accept a login: {error.why}; {cure}")
    if fields.get("allow_direct"):
        await direct_access.allow(context.core, context.instances, (await context.instances.read())[name][1])
    if size is None:
        return [*warnings, f"the attached database {name} at {address.place} is the same one that the old mesh uses"]
    return [
        f"the shard holder {name} stores this mesh's shards in a new schema; once the old mesh is gone, run "
        f"`DROP SCHEMA freecloud_{fields['id']} CASCADE` at {address.place}"
    ]


async def _contents(context: BackupContext) -> dict[str, Iterable[str]]:
    instances = await context.instances.read()
    return {"attached servers": [name for name, (_, instance) in instances.items() if instance.role != MANAGED]}


RULES = BackupRules(
    fetch={Stage.SETTINGS: _fetch},
    steps={
        "attached_server": Step(
            _restore, schema(tuple(_SERVER), **_SERVER, size_bytes="integer", allow_direct="boolean")
        )
    },
    contents=_contents,
)
