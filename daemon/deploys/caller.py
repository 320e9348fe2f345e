"""The caller of a deploy, and the checks that keep a token for one app to that app."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from daemon.web.auth import Principal, granted
from mesh.dataclass import dataclass
from mesh.errors import RefusedError
from scheduler.manifest.app_yaml import AppYaml


@dataclass(frozen=True, slots=True)
class Caller:
    """The user or feature that asks for a deploy. The service limits a principal to its app, and checks no scopes.

    Args:
        host: The name or address at which the client reached this node. It decides which of the app's URLs is tried.
        check_allowed: Is called before each line of progress. It ends the deploy by raising, as for a revoked token.
        job_id: The id for the job, if the client has chosen one.
        may_detach_data: Consents to a release that leaves data behind; see `daemon.deploys.steps.consent`.
    """

    principal: Principal
    host: str = ""
    check_allowed: Callable[[], Awaitable[None]] | None = None
    job_id: str = ""
    may_detach_data: bool = False


def for_app(name: str, app: str) -> Principal:
    """Return a caller who may deploy one app."""
    return Principal(name, granted(("deploy",)), apps=(app,))


def require_own_manifest(principal: Principal, file: AppYaml) -> None:
    """Refuse another app's manifest before it is combined with that app's settings, which an error could name."""
    if principal.apps:
        require_own_app(principal, file.manifest.name)


def require_own_app(principal: Principal, name: str) -> None:
    """Raise RefusedError if the caller is limited to another app."""
    if principal.apps and name not in (*principal.apps, *principal.processes):
        why = f"it is for {principal.apps_in_words}, not {name[:80]}"
        hint = f"to deploy this folder as that app, add `--name {principal.apps[0]}`"
        raise RefusedError(f"permission denied for {principal.name}", why=why, hint=hint, code="scope")
