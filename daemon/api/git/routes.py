"""The routes for Git. Their handlers are loaded at the first request, to keep an idle node small."""

from __future__ import annotations

from typing import Any

from daemon.api.operations import ARCHIVE, LazyHandler, Operation
from daemon.documents.apps import DeployLine
from daemon.documents.git import (
    FollowedBranch,
    GitCredential,
    GitCredentialRemoved,
    GitOverview,
    Unfollowed,
    WebhookReceived,
)
from daemon.web.answers import LINES
from daemon.web.auth import ANONYMOUS
from daemon.web.validation import schema

HOOKS = "/v1/hooks/"
"""A request below this path proves itself by a signature, so it needs no token and may use any host name."""

FOLLOW = "/v1/apps/{name}/follow"
CREDENTIALS = "/v1/git/credentials"

DEPLOY = schema(
    ("url",),
    url="string",
    ref="string",
    path="string",
    name="string",
    process="string",
    dockerfile="string",
    secrets="object",
    refresh_packages="boolean",
    pull="boolean",
    follow="boolean",
    poll_s="integer",
    no_page_check="boolean",
    detach_data="boolean",
)
CHANGE = schema((), paused="boolean", poll_s="integer", new_webhook_secret="boolean", signing_token="string")
CREDENTIAL = schema(("url",), url="string", username="string", token="string")


def _handler(module: str, name: str) -> LazyHandler:
    return LazyHandler(f"daemon.api.git.{module}", name)


OPERATIONS: tuple[Operation[Any], ...] = (
    Operation(
        "GET", "/v1/git", "read", "List followed branches and credentials", _handler("follows", "list_all"), GitOverview
    ),
    Operation(
        "POST",
        "/v1/git/deploys",
        "deploy",
        "Deploy an app from a Git repository and stream the progress",
        _handler("deploys", "deploy_repository"),
        DeployLine,
        DEPLOY,
        LINES,
        adds_data=True,
    ),
    Operation(
        "POST",
        CREDENTIALS,
        "deploy",
        "Store a token for an HTTP server, or get the deploy key of an SSH repository",
        _handler("credentials", "put_credential"),
        GitCredential,
        CREDENTIAL,
        adds=True,
    ),
    Operation(
        "DELETE",
        CREDENTIALS,
        "deploy",
        "Remove a token or a deploy key",
        _handler("credentials", "delete_credential"),
        GitCredentialRemoved,
        query=schema(("url",), url="string"),
    ),
    Operation("GET", FOLLOW, "read", "Show an app's followed branch", _handler("follows", "show"), FollowedBranch),
    Operation(
        "POST",
        FOLLOW,
        "deploy",
        "Pause or resume following, or change its interval or webhook secret",
        _handler("follows", "change"),
        FollowedBranch,
        CHANGE,
    ),
    Operation("DELETE", FOLLOW, "deploy", "Stop following a branch", _handler("follows", "unfollow"), Unfollowed),
    Operation(
        "POST",
        HOOKS + "git/{name}",
        ANONYMOUS,
        "Receive a signed webhook from GitHub, GitLab or Gitea",
        _handler("webhooks", "receive"),
        WebhookReceived,
        ARCHIVE,
    ),
)
