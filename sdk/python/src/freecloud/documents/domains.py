# Generated from daemon/documents/domains.py by `make docs`. Do not edit.
"""Domains and their certificates."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

DomainSource = Literal["manifest", "command", "suffix"]
CertificateState = Literal["off", "pending", "failed", "valid", "expired"]


class Certificate(TypedDict):
    """The HTTPS certificate of one domain."""

    state: CertificateState  # `off` while no node serves HTTPS; a valid one can have an error from its renewal
    expires_at: str | None  # End of its validity
    next_attempt_at: str | None  # When it is renewed, or the order is retried
    error: str | None  # Why the last order failed
    hint: str | None  # What to do about the error


class Domain(TypedDict):
    """A domain name that serves an app or the dashboard, redirects, or receives Git webhooks."""

    name: str  # Host name in lowercase ASCII, which may begin with `*.` and be followed by a path
    app: str  # App name; empty for a redirect, for webhooks and for the dashboard
    source: DomainSource  # Where the name comes from
    url: str  # The app's URL under this name
    certificate: Certificate  # Its certificate
    redirect: NotRequired[str]  # The host, and perhaps the path, that it redirects to
    hooks: NotRequired[bool]  # Present if it receives Git webhooks
    dashboard: NotRequired[bool]  # Present if it serves the dashboard and the API
    inside: NotRequired[bool]  # Whether only inside visitors reach the dashboard, the app or the redirect there
    reserved: NotRequired[bool]  # Present if it has served the dashboard, and nothing else may have it
    access: NotRequired[str]  # Who can now reach the app; only from adding a domain, if an ingress is open
    warnings: NotRequired[list[str]]  # Only from adding a domain, such as the apps that anyone can reach
    restart: NotRequired[str]  # Whether an app with `url_variable` restarts; only from adding a domain


class DomainRemoved(TypedDict):
    """A domain that was removed."""

    name: str  # Host name
    app: str  # The app that it belonged to; empty if it had none
    reserved: NotRequired[bool]  # Present if the name stays reserved, because it has served the dashboard
    restart: NotRequired[str]  # Whether an app with `url_variable` restarts
