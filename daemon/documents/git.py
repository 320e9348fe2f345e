"""Deploys from Git: commits, followed branches and credentials."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict


class CommitDetails(TypedDict):
    """The description of a release's commit."""

    author: str  # Author's name, as the commit gives it
    subject: str  # First line of the commit's message
    repository: str | None  # URL from which a node fetched it; null if a client uploaded the source


class CommitAttempt(TypedDict):
    """The handling of one commit of a followed branch."""

    commit: str  # Full commit id
    state: Literal["deploying", "deployed", "failed", "skipped", "cancelled"]  # skipped: it was handled before
    at: str  # Time when it reached that state (ISO 8601, UTC)
    release: int | None  # Release that was made from it; null if there is none
    message: str  # Why it is not deployed; otherwise empty
    log: list[str]  # Last log lines of a release that did not become healthy


class Webhook(TypedDict):
    """The values to enter in a repository's webhook settings."""

    url: str  # At the responding node; the same path works at the API address of every trusted node
    secret: str  # Secret with which GitHub and Gitea sign, and which GitLab sends as its token


class FollowedBranch(TypedDict):
    """A branch whose new commits an app deploys."""

    app: str  # App name
    url: str  # URL of the repository
    branch: str  # Name of the branch
    path: str  # Folder or manifest in the repository
    process: NotRequired[str]  # Process type of the Procfile; absent for the default one
    dockerfile: NotRequired[str]  # Empty for the folder's own Dockerfile; absent unless one was chosen
    poll_s: int  # Seconds between two checks
    paused: str | None  # Why no new commits are deployed; null while they are
    problem: str | None  # Why the app does not run the branch's newest commit; null if it does, or is paused
    last: CommitAttempt | None  # The latest commit that was handled; null if there is none
    last_webhook_at: str | None  # Time of the last valid webhook (ISO 8601, UTC); null if there was none
    webhook: NotRequired[Webhook]  # Only when one branch is requested, and the caller has the scope deploy


class GitCredential(TypedDict):
    """A stored credential. The API never returns a token or a private key."""

    url: str  # Server, owner or repository that the token is for, or repository that the deploy key is for
    kind: Literal["token", "key"]  # A token for HTTP, or a deploy key for SSH
    public_key: str | None  # Public half of a deploy key, in OpenSSH's format; null for a token
    updated_at: str  # Time of its last change (ISO 8601, UTC)


class GitOverview(TypedDict):
    """The mesh's followed branches and Git credentials."""

    follows: list[FollowedBranch]  # Sorted by app
    credentials: list[GitCredential]  # Sorted by URL


class GitCredentialRemoved(TypedDict):
    """The result of removing a token or a deploy key."""

    url: str  # Server, owner or repository that it was for


class Unfollowed(TypedDict):
    """The result of ending the automatic deploys of an app."""

    app: str  # App name


class WebhookReceived(TypedDict):
    """The response to a valid webhook."""

    app: str  # App name
    paused: bool  # True if following is paused; otherwise the leader checks the branch at once
