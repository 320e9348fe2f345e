"""Describes what the removal of an app destroys."""

from __future__ import annotations

from daemon.api.providers.sites import site_documents
from daemon.api.services import Services
from daemon.api.views import app_document
from daemon.apps.domains.ownership import custom_domains
from daemon.documents.apps import AppRemoved, RemovalEffects
from daemon.secrets.app_secrets import AppSecrets
from daemon.secrets.sealed_secrets import SealedSecrets
from daemon.sql.replica_secrets import role_of
from mesh.errors import DamagedError, MissingError
from scheduler.manifest.manifest import DATABASE, bucket_secret, decode_manifest
from scheduler.shared_databases import check_removable, databases_in_use


def describe_removal(services: Services, name: str) -> AppRemoved:
    """Return the preview of a removal.

    Raises:
        MissingError: There is no such app.
        RefusedError: Other apps use its database.
    """
    state, app, keys = services.ledger.state, app_document(services, name), bucket_secret(name, "")
    check_removable(state, name)
    secrets = AppSecrets(services.ledger, SealedSecrets(services.ledger, services.keys))
    effects: RemovalEffects = {
        "replicas": [replica["id"] for replica in app["placed"]],
        "releases": [release["release"] for release in app["releases"]],
        "secrets": secret_names(secrets, name),
        "domains": sorted(domain for domain, owner in custom_domains(state).items() if owner == name),
        "cron_jobs": [job["name"] for job in app["cron"]],
        "database_role": role_of(name) if DATABASE + name in state.secrets else None,
        "buckets": sorted(record.removeprefix(keys) for record in state.secrets if record.startswith(keys)),
        "volumes": [] if (record := state.volumes.apps.get(name)) is None else [each.name for each in record.volumes],
    }
    if (database := state.postgres.database_of(name)) is not None:
        effects["postgres_database"] = database.name
    elif effects["database_role"] and (named := databases_in_use(state, name) & state.postgres.databases.keys()):
        effects["postgres_database"] = min(named)
    manifests = (decode_manifest(each.manifest) for each in state.releases.values() if each.app == name)
    if direct := [manifest.engine for manifest in manifests if manifest.is_direct]:
        effects["direct_database"] = direct[-1]
    preview: AppRemoved = {"name": name, "done": False, "effects": effects}
    if sites := site_documents(state, name):
        preview["sites"] = sites
    return preview


def secret_names(secrets: AppSecrets, app: str) -> list[str]:
    """Name an app's secrets. Unreadable ones must not prevent its removal, which is the only way to delete them."""
    try:
        return sorted(secrets.read(app))
    except (DamagedError, MissingError):
        return ["(cannot be decrypted)"]
