"""Secrets and API tokens."""

from __future__ import annotations

from typing import Literal, TypedDict

Scope = Literal["read", "deploy", "data", "admin"]


class Secret(TypedDict):
    """A secret that apps can use. The API never returns its value."""

    name: str  # Name used in app.yaml
    updated_at: str  # Time it was last set (ISO 8601, UTC)
    apps: list[str]  # Names of the apps whose current release uses it


class Secrets(TypedDict):
    """A list of all secrets."""

    secrets: list[Secret]  # Sorted by name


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
