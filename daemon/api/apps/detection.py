"""The route that derives a manifest from a project's files, for clients such as browsers. It stores nothing."""

from __future__ import annotations

from functools import partial

from daemon.api.operations import LazyHandler, Operation
from daemon.documents.detection import Detection, PostgresEligibility
from daemon.web.validation import schema

DETECT = schema(
    ("folder", "files"),
    folder="string",
    files="string[]",
    listing="string",
    texts="object",
    name="string",
    process="string",
    database="boolean",
    source="string",
    dockerfile="string",
    entry="string",
    image="string",
    secrets="string[]",
    saved="boolean",
)

_handler = partial(LazyHandler, "daemon.api.apps.detection_handlers")

OPERATIONS = (
    Operation(
        "POST",
        "/v1/apps/detect",
        "deploy",
        "Choose a manifest for a project",
        _handler("detect_app"),
        Detection,
        DETECT,
    ),
    Operation(
        "GET",
        "/v1/db/postgres/eligibility",
        "read",
        "Check whether detection may choose PostgreSQL for an app",
        _handler("check_postgres"),
        PostgresEligibility,
        query=schema(app="string"),
    ),
)
