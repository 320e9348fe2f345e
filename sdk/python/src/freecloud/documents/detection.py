# Generated from daemon/documents/detection.py by `make docs`. Do not edit.
"""The detection of how to run a project that has no manifest."""

from __future__ import annotations

from typing import NotRequired, TypedDict


class DetectedKey(TypedDict):
    """One key of an app manifest that was guessed from a project's files, with its value and the reason."""

    key: str  # Manifest key
    value: str  # Its value, as YAML; what looks secret reads (hidden)
    reason: str  # Why this value was chosen


class Detection(TypedDict):
    """An app manifest guessed from a project's files, or the list of files whose contents are still needed for that."""

    manifest: str | None  # Text of an app.yaml; null while `wanted` is not empty
    name: str  # App name
    main_app: str | None  # Name of the project's main app, if this is a further process type; otherwise null
    joins: NotRequired[bool]  # True if it shares the secrets and releases of `main_app`; otherwise absent
    processes: list[str]  # Process types of the Procfile or render.yaml that can be deployed, the default one first
    summary: str  # What was found, such as "a Flask app"
    choices: list[DetectedKey]  # The manifest's keys, with reasons
    warnings: list[str]  # Things to know before deploying, one sentence each
    wanted: list[str]  # Paths to add to `texts` before repeating the request
