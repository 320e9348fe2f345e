"""Describes the catalog's entries and the installed programs."""

from __future__ import annotations

import trio

from consensus.ledger.ledger_state import LedgerState
from daemon.apps.catalog.entry import Entry, is_older
from daemon.apps.catalog.questions import Question
from daemon.apps.catalog.shipped import shipped_entries
from daemon.apps.projects.members import all_projects, members_of
from daemon.apps.volumes.warnings import current_view
from daemon.deploys.catalog.node_loss import node_loss
from daemon.deploys.catalog.urls import describe_urls
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.documents.catalog import Catalog, CatalogEntry, CatalogQuestion, Installation, InstallationPassword
from mesh.errors import MissingError
from scheduler.manifest.manifest import AppKind, Installed, Manifest, decode_manifest
from scheduler.planning.model import serving_release


def installed_as(state: LedgerState, name: str) -> Installed:
    """Return the record of an installation. Raises MissingError."""
    main = all_projects(state).get(name, {}).get(name)
    if main is None or main.installation is None:
        raise MissingError(f"no program is installed as {name[:80]!r}", hint="see `freecloud catalog list`")
    return main.installation


async def catalog_document(services: AppComponents) -> Catalog:
    entries = await trio.to_thread.run_sync(shipped_entries)
    projects = all_projects(services.ledger.state)
    names = [name for name, apps in projects.items() if name in apps and apps[name].installation]
    return {
        "entries": [entry_document(each) for each in entries.values()],
        "installations": [_installation(services, name, entries) for name in names],
    }


def entry_document(entry: Entry) -> CatalogEntry:
    manifests = [each.manifest for each in entry.apps]
    volumes = sum(len(each.volumes) for each in manifests)
    needs = {
        "a volume" if volumes == 1 else f"{volumes} volumes": volumes,
        "a PostgreSQL database": any(each.wants_postgres for each in manifests),
        "a SQL database": any(each.has_database and not each.wants_postgres for each in manifests),
        "a bucket": any(each.bucket for each in manifests),
        "a private service": any(each.kind is AppKind.SERVICE for each in manifests[:-1]),
        "containers": any(each.container for each in manifests),
    }
    return {
        "name": entry.name,
        "title": entry.record.title,
        "description": entry.description,
        "version": entry.record.version,
        "homepage": entry.homepage,
        "license": entry.license,
        "needs": [text for text, is_needed in needs.items() if is_needed],
        "questions": [question_document(each) for each in entry.questions],
    }


def question_document(question: Question) -> CatalogQuestion:
    return {
        "name": question.name,
        "prompt": question.prompt,
        "type": question.type,
        "default": question.default,
        "choices": list(question.choices),
        "expects": question.expects,
    }


async def installation_document(services: AppComponents, name: str) -> Installation:
    return _installation(services, name, await trio.to_thread.run_sync(shipped_entries))


def _installation(services: AppComponents, name: str, entries: dict[str, Entry]) -> Installation:
    state = services.ledger.state
    record, members = installed_as(state, name), members_of(state, name)
    urls, note = describe_urls(services, members[name], record)
    healths = services.volumes.healths(current_view(services))
    shipped = None if record.is_own or record.entry not in entries else entries[record.entry].record
    has_update = (
        shipped is not None and shipped.digest != record.digest and not is_older(shipped.version, record.version)
    )
    return {
        "name": name,
        "entry": record.entry,
        "title": record.title,
        "version": record.version,
        "is_own": record.is_own,
        "update": shipped.version if shipped is not None and has_update else None,
        "apps": list(members),
        "urls": urls,
        "url_note": note,
        "sign_in": {
            "url": urls[0].removesuffix("/") + record.sign_in_path if urls else None,
            "user": _user(_serving(state, name), record),
            "has_password": bool(record.password_variable),
            "note": record.note.replace("{name}", name),
        },
        "node_loss": node_loss(state, members, {app: each.why_no_successor() for app, each in healths.items()}),
    }


def password_document(services: AppComponents, name: str) -> InstallationPassword:
    state = services.ledger.state
    record = installed_as(state, name)
    if (secret := app_secrets_of(services).read(name).get(record.password_variable)) is None:
        variable = record.password_variable
        why = f"its secret {variable} was removed" if variable else "its entry generates none"
        raise MissingError(f"{name} has no password", why=why)
    return {"name": name, "user": _user(_serving(state, name), record), "password": secret.value}


def _serving(state: LedgerState, name: str) -> Manifest:
    app = state.apps[name]
    return decode_manifest(state.releases.get((name, serving_release(app)), state.releases[name, app.current]).manifest)


def _user(manifest: Manifest, record: Installed) -> str | None:
    return dict(manifest.env).get(record.user_variable)
