"""The operations that a token for one app may call. Every other one is refused."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from starlette.requests import Request

from consensus.ledger.ledger_state import LedgerState
from daemon.api.operations import Operation
from daemon.apps.projects.processes import process_apps
from daemon.deploys.caller import require_own_app
from daemon.web.auth import Principal, granted

FOR_OWN_APP = {
    "GET": ("", "/why", "/logs", "/requests", "/releases", "/runs", "/packages"),
    "POST": ("/settings", "/settings/plan", "/secrets", "/scale", "/rollback", "/restart", "/stop", "/start"),
    "DELETE": ("/secrets/{secret}", "/pending-secrets"),
}
"""The ends of paths below /v1/apps/{name}."""

ELIGIBILITY = "/v1/db/postgres/eligibility"

OWN_ACCOUNT = ("/v1/account", "/v1/session", "/v1/sign-out")
"""The starts of the paths that concern only the caller's own account."""

CHECKED_BY_HANDLER = {
    "GET": ("/v1/apps", "/v1/session"),
    "POST": ("/v1/apps", "/v1/apps/check", "/v1/apps/detect", "/v1/apps/plan", "/v1/bundles", "/v1/git/deploys"),
    "DELETE": ("/v1/jobs/{id}",),
}
"""These either concern no app, or their handlers look at `Principal.apps`."""


def admitted(principal: Principal, operation: Operation[Any], request: Request, state: LedgerState) -> Principal:
    """Give a token for one app the scopes for this request, if it may make it. Otherwise it keeps none."""
    processes = tuple(each for app in principal.apps for each in process_apps(state, app))
    principal = replace(principal, processes=processes)
    if operation.path in (f"/v1/apps/{{name}}{end}" for end in FOR_OWN_APP.get(operation.method, ())):
        require_own_app(principal, request.path_params["name"])
    elif operation.path == ELIGIBILITY:
        require_own_app(principal, request.query_params.get("app", ""))
    elif principal.user and operation.path.startswith(OWN_ACCOUNT):
        return replace(principal, scopes=granted(("read",)))
    elif operation.path not in CHECKED_BY_HANDLER.get(operation.method, ()):
        return principal
    return replace(principal, scopes=granted(("deploy",)))
