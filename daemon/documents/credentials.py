"""Secrets, API tokens and browser sign-ins."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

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
    pending: bool  # True if that value waits for a successful deploy; the stable release has an older one, or none


class PendingRemoval(TypedDict):
    """A secret that an app's stable release has, and that its next release will lack."""

    app: str  # Name of the app
    name: str  # Name of the environment variable


class Secrets(TypedDict):
    """A list of all secrets."""

    secrets: list[Secret]  # Those that any app can name in its manifest, sorted by name
    app_secrets: list[AppSecret]  # Those that belong to one app, sorted by app and name
    pending_removals: NotRequired[list[PendingRemoval]]  # Absent if there are none


class AppSecretsChanged(TypedDict):
    """The result of setting secrets of one app."""

    app: str  # Name of the app
    stored: list[str]  # Names of the given secrets that were stored, or would be in a dry run
    names: list[str]  # Names of all of the app's secrets afterwards
    warnings: list[str]  # Secrets that were skipped or that override the manifest, one sentence each


class SecretsDiscarded(TypedDict):
    """The result of discarding an app's pending secret values, given for a deploy that has not become stable."""

    app: str  # Name of the app
    discarded: list[str]  # Names of the secrets whose pending values were removed


class SecretChanged(TypedDict):
    """The result of setting or removing a secret."""

    name: str  # Name of the secret


class Token(TypedDict):
    """An API token or a browser sign-in, without its secret value."""

    id: str  # Id used to revoke it
    kind: Literal["api", "browser"]  # Whether it is an API token or a browser sign-in
    name: str  # Name given at creation; for a browser, a description such as "Chrome on Linux"
    scopes: list[Scope]  # Permissions that it grants in the whole mesh; empty in a token for one app
    apps: NotRequired[list[str]]  # The only apps that it may deploy and manage; absent in other tokens
    app: NotRequired[str]  # The first of those
    user: NotRequired[str]  # The account that it belongs to, and ends with; absent if there is none
    is_session: NotRequired[bool]  # True if that user got it by signing in; absent if there is no user
    feature_level: NotRequired[int]  # Of the mesh; only from /v1/session for such a token, which cannot read the status
    created_at: str  # Creation time (ISO 8601, UTC)
    expires_at: str  # Expiry time (ISO 8601, UTC)


class Tokens(TypedDict):
    """A list of all API tokens and browser sign-ins."""

    tokens: list[Token]  # Oldest first


class NewToken(TypedDict):
    """A newly created API token."""

    id: str  # Id used to revoke it
    token: str  # Secret value, which is shown only once


class Dependent(TypedDict):
    """Access that a user or an API token has set up, and that ends with it unless it is kept."""

    id: str  # Value for `keep`
    text: str  # What it is
    end_with: str | None  # If a removal needs a decision about it, the command that ends it; else null


class Dependents(TypedDict):
    """What ends with a user or an API token."""

    dependents: list[Dependent]  # Tokens, sign-ins, invites, users, S3 keys, share links by bucket, followed branches


class TokenRevoked(TypedDict):
    """The result of revoking an API token."""

    id: str  # Id of the token
    ended: NotRequired[list[Dependent]]  # What has ended with it, if anything has


class SignInLink(TypedDict):
    """A link that signs one browser in to the dashboard."""

    url: str  # The link; it works once
    scopes: list[Scope]  # Permissions that the browser gets
    expires_in_s: int  # Seconds until the link expires


class SignInNonce(TypedDict):
    """A value that a browser signs to get an access token."""

    nonce: str  # Valid once, for a minute, at the node that issued it


class AccessToken(TypedDict):
    """A short-lived bearer token for a signed-in browser."""

    access_token: str  # Secret value, valid only at the node that issued it
    expires_in_s: int  # Seconds until it expires
    node_id: str  # Id of the node that issued it
    temporary: bool  # True if the sign-in is not in the cluster state, so that no other node accepts it
    sign_in: Token  # The sign-in that it belongs to
