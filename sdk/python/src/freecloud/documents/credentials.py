# Generated from daemon/documents/credentials.py by `make docs`. Do not edit.
"""Secrets, API tokens and browser sign-ins."""

from __future__ import annotations

from typing import TypedDict


class Secret(TypedDict):
    """A secret that apps can use. The API never returns its value."""

    name: str  # Name used in app.yaml
    updated_at: str  # Time it was last set (ISO 8601, UTC)
    apps: list[str]  # Names of the apps whose current release uses it


class AppSecret(TypedDict):
    """A secret that belongs to one app. The API never returns its value."""

    app: str  # Name of the app
    name: str  # Name of the environment variable
    updated_at: str  # Time its value last changed (ISO 8601, UTC)
    pending: bool  # True if that value waits for a successful deploy; the stable release has an older one, or none


class SecretChanged(TypedDict):
    """The result of setting or removing a secret."""

    name: str  # Name of the secret
