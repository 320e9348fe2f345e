"""Attaches instances to a store without a mesh (`tests.standalone_store`), for tests."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from typing import TYPE_CHECKING

from query.attached.address import parse_url
from query.attached.instances import BACKEND, HOLDER, Instance, change_entry, read_versions
from query.store.catalog import OWNER
from query.store.entries import SQL, Reserve

if TYPE_CHECKING:
    from tests.standalone_store import StandaloneStore


def attach(alone: StandaloneStore, name: str, url: str, size: int = 0) -> Instance:
    """Attach a holder of this size in bytes, or a database if the size is 0. The login is not checked."""
    address = parse_url(url)
    oid = int(alone.apply(SQL.encode(Reserve(0, 1))).split()[0])
    role = HOLDER if size else BACKEND
    instance = Instance(
        oid, name, OWNER.oid, (), role, size, False, address.host, address.port, address.database, f"{oid:016x}"
    )
    alone.instance_urls.put(instance.secret, address.url())
    alone.apply(change_entry(oid, 0, instance))
    return instance


def detach(alone: StandaloneStore, name: str, *, only_mark: bool = False) -> None:
    """Remove an instance, or only mark it as detaching."""
    with closing(alone.connect()) as connection:
        [(entry, instance)] = [found for found in read_versions(connection) if found[1].name == name]
    alone.apply(change_entry(instance.oid, entry, replace(instance, is_detaching=True) if only_mark else None))
    if not only_mark:
        alone.instance_urls.put(instance.secret, "")
