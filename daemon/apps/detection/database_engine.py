"""Chooses the managed PostgreSQL server for an app whose dependencies need SQL that the built-in engine lacks."""

from __future__ import annotations

from daemon.apps.detection.manifest_text import Written
from daemon.apps.detection.project import Draft, Project
from daemon.apps.detection.sources import read_sources

NOTIFY, SEARCH, VECTORS, TRIGGERS = "LISTEN and NOTIFY", "full-text search", "pgvector", "statement-level triggers"

NEEDS = {
    "python": {
        "wagtail": SEARCH,
        "django-watson": SEARCH,
        "sqlalchemy-searchable": SEARCH,
        "procrastinate": NOTIFY,
        "pgqueuer": NOTIFY,
        "django-pgpubsub": NOTIFY,
        "channels-postgres": NOTIFY,
        "django-pgtrigger": TRIGGERS,
        "pgvector": VECTORS,
        "langchain-postgres": VECTORS,
        "llama-index-vector-stores-postgres": VECTORS,
    },
    "nodejs": {
        "pg-boss": "partitioned tables",
        "graphile-worker": NOTIFY,
        "pg-listen": NOTIFY,
        "@socket.io/postgres-adapter": NOTIFY,
        "pgvector": VECTORS,
    },
    "go": {"github.com/riverqueue/river": NOTIFY, "github.com/pgvector/pgvector-go": VECTORS},
    "": {  # Ruby's gems
        "good_job": NOTIFY,
        "que": NOTIFY,
        "queue_classic": NOTIFY,
        "pg_search": SEARCH,
        "neighbor": VECTORS,
        "pgvector": VECTORS,
    },
}
"""By language, the packages that are known to need PostgreSQL, and a feature that each uses."""

DJANGO_SEARCH = "django.contrib.postgres.search"


def choose_engine(project: Project, draft: Draft, obstacle: str) -> None:
    """Replace `database: true` if the app needs PostgreSQL. With an obstacle to that, only warn."""
    if "database" not in draft.choices or draft.ignores_database:
        return
    needs = {name: feature for name, feature in NEEDS.get(draft.language, {}).items() if name in draft.dependencies}
    if draft.language == "python" and any(DJANGO_SEARCH in text for text in read_sources(project, "python").values()):
        needs[DJANGO_SEARCH] = SEARCH
    if not needs:
        return
    name = next((name for name, feature in needs.items() if feature == VECTORS), next(iter(needs)))
    uses = "needs the extension vector" if needs[name] == VECTORS else f"uses {needs[name]}"
    why = f"{name} {uses}, which the built-in engine lacks"
    if obstacle:
        draft.warnings.append(f"{why}, but {obstacle}")
    else:
        value = Written("{engine: postgres" + ", extensions: [vector]" * (needs[name] == VECTORS) + "}")
        draft.choose("database", value, f"{draft.choices['database'].reason}; {why}")
