"""Secrets and API tokens."""

from __future__ import annotations

from typing import Literal, TypedDict

Scope = Literal["read", "deploy", "data", "admin"]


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


class Secrets(TypedDict):
    """A list of all secrets."""

    secrets: list[Secret]  # Those that any app can name in its manifest, sorted by name
    app_secrets: list[AppSecret]  # Those that belong to one app, sorted by app and name


class AppSecretsChanged(TypedDict):
    """The result of setting secrets of one app."""

    app: str  # Name of the app
    stored: list[str]  # Names of the given secrets that were stored, or would be in a dry run
    names: list[str]  # Names of all of the app's secrets afterwards
    warnings: list[str]  # Secrets that were skipped or that override the manifest, one sentence each


class SecretChanged(TypedDict):
    """The result of setting or removing a secret."""

    name: str  # Name of the secret


class Token(TypedDict):
    """An API token, without its secret value."""

    id: str  # Id used to revoke it
    name: str  # Name given at creation
    scopes: list[Scope]  # Permissions that it grants
    created_at: str  # Creation time (ISO 8601, UTC)
    expires_at: str  # Expiry time (ISO 8601, UTC)


class Tokens(TypedDict):
    """A list of all API tokens."""

    tokens: list[Token]  # Oldest first


class NewToken(TypedDict):
    """A newly created API token."""

    id: str  # Id used to revoke it
    token: str  # Secret value, which is shown only once


class TokenRevoked(TypedDict):
    """The result of revoking an API token."""

    id: str  # Id of the token
