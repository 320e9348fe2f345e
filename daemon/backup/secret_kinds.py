"""Decides for each kind of secret whether a backup copies, converts or omits it.

The name of an internal secret (one that is not listed to users) starts with its kind and a colon.
"""

from __future__ import annotations

from enum import Enum, auto

from consensus.ledger.postgres_records import SECRET as POSTGRES
from daemon.apps.domains.certificates import ACCOUNT_KEY
from daemon.apps.domains.certificates import PREFIX as CERTIFICATE
from daemon.apps.git.service import CREDENTIAL as GIT_CREDENTIAL
from daemon.apps.git.service import FOLLOW as GIT_FOLLOW
from daemon.apps.projects import CHECKPOINTS_PREFIX as PROJECT_CHECKPOINTS
from daemon.apps.projects import LOCK_PREFIX as PROJECT_LOCK
from daemon.backup import MARKER
from daemon.files.cdn.service import PREFIX as PUBLIC_BUCKET
from daemon.files.remotes.service import RECORD as REMOTES
from daemon.files.s3.keys import USER_KEY
from daemon.monitoring.export.service import RECORD as DESTINATIONS
from daemon.providers.keeper.notices import RESTORED_LOGIN
from daemon.secrets.bucket_keys import PREFIX as BUCKET_DATA_KEY
from daemon.secrets.registry_logins import PREFIX as REGISTRY_LOGIN
from daemon.sql.sql_salt import NAME as SQL_SALT
from query.catalog.definitions import INSTANCE_SECRET
from scheduler.manifest.app_secrets import APP_SECRETS
from scheduler.manifest.manifest import BUCKET_KEY, DATABASE, DIRECT

SCHEDULE = "backup:schedule"


class Treatment(Enum):
    BEFORE_APPS = auto()  # copied, because releases name it
    AFTER_APPS = auto()  # copied, once the apps and their domains exist
    CONVERTED = auto()  # saved as a record of its own, because it holds ids of the old mesh
    LEFT_OUT = auto()


TREATMENTS = {
    APP_SECRETS: Treatment.BEFORE_APPS,
    DIRECT: Treatment.CONVERTED,  # before `DATABASE`, with which it begins
    DATABASE: Treatment.BEFORE_APPS,
    BUCKET_KEY: Treatment.BEFORE_APPS,
    USER_KEY: Treatment.BEFORE_APPS,
    REGISTRY_LOGIN: Treatment.BEFORE_APPS,
    GIT_CREDENTIAL: Treatment.BEFORE_APPS,
    GIT_FOLLOW: Treatment.AFTER_APPS,  # it names its mesh, and so is paused in another
    ACCOUNT_KEY: Treatment.BEFORE_APPS,
    CERTIFICATE: Treatment.AFTER_APPS,  # the leader deletes a certificate that no domain needs
    DESTINATIONS: Treatment.AFTER_APPS,
    PUBLIC_BUCKET: Treatment.CONVERTED,
    REMOTES: Treatment.CONVERTED,
    INSTANCE_SECRET: Treatment.CONVERTED,
    BUCKET_DATA_KEY: Treatment.LEFT_OUT,  # restored files are encrypted under new keys
    POSTGRES: Treatment.LEFT_OUT,  # a restore creates a new server
    SQL_SALT: Treatment.LEFT_OUT,  # each mesh makes its own
    SCHEDULE: Treatment.LEFT_OUT,  # a copy would prune the backups of the original
    MARKER: Treatment.LEFT_OUT,
    PROJECT_LOCK: Treatment.LEFT_OUT,  # it lasts only as long as a deploy
    PROJECT_CHECKPOINTS: Treatment.LEFT_OUT,  # they name snapshots, and a backup has only the newest content
    RESTORED_LOGIN: Treatment.LEFT_OUT,  # each restore sets these again
}


def treatment_of(name: str) -> Treatment | None:
    """Return how a backup treats a secret, or None if its kind is unknown."""
    if ":" not in name:
        return Treatment.BEFORE_APPS
    return next((treatment for prefix, treatment in TREATMENTS.items() if name.startswith(prefix)), None)
