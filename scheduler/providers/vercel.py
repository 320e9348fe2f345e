"""Vercel: static sites as prebuilt deployments, and API tokens.

The files go below .vercel/output/static, so Vercel runs no build, detects no framework and makes no function of them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from mesh.errors import ConflictError, FailedError, MissingError, OutcomeUnknown
from scheduler.providers.adapter import Account, Site, StaticHost, TokenInfo, TokenIssuer, Workspace
from scheduler.providers.api import PATIENT, ProviderApi, Reply, segment
from scheduler.providers.uploads import (
    Upload,
    check_limits,
    checked_url,
    one_at_a_time,
    polls,
    requested_uploads,
    text_field,
    upload_all,
)
from scheduler.providers.vercel_routes import output_config

API_URL = "https://api.vercel.com"
FILES_MAX = 14_999  # Vercel takes 15,000, and one is the configuration
PAGE_ITEMS = 100
UPLOAD_ROUNDS_MAX = 3
OUTPUT = ".vercel/output"

HOBBY_UPLOADS_MAX = 5000
"""The Hobby plan refuses further uploads for a day."""

ENDS = {
    "ERROR": "no reason given",
    "CANCELED": "it was cancelled",
    "DELETED": "it was deleted",
    "BLOCKED": "Vercel blocked it; check the account's usage limits and your role in the team",
}
"""The states in which a deployment has failed, each with the reason to give if Vercel gives none."""


class Vercel(StaticHost, TokenIssuer):
    def __init__(self, token: Callable[[], str], workspace: str = "") -> None:
        self._api = ProviderApi("vercel", API_URL, one_at_a_time(token))
        self._wanted = workspace
        self._workspace = ""

    def whoami(self) -> Account:
        action = "check the token"
        with self._api.reading(action):
            user = self._request("GET", "/v2/user", action).data["user"]
            default = user.get("defaultTeamId")
            # A token that is limited to one team sees the others as `limited`, or may not list teams at all.
            teams = list(self._items("/v2/teams", "teams", "list the teams", {"limit": PAGE_ITEMS}, (403,)))
            teams = [team for team in teams if not team.get("limited")] or teams
            workspaces = [Workspace(text_field(team, "id"), text_field(team, "slug")) for team in teams]
            if not default or not workspaces:  # older accounts own projects without a team
                default = default or text_field(user, "id")
                workspaces.append(Workspace(default, text_field(user, "username")))
            workspaces.sort(key=lambda workspace: workspace.id != default)
            return Account(str(user.get("email") or user["username"]), tuple(workspaces))

    def select_workspace(self, preferred: str = "") -> str:
        workspaces = self.whoami().workspaces
        if any(workspace.id == preferred for workspace in workspaces):
            self._workspace = preferred
        elif found := [each.id for each in workspaces if self._wanted in ("", each.id, each.name)]:
            self._workspace = found[0]
        elif self._wanted.startswith("team_"):  # the token may not be allowed to list its team
            self._workspace = self._wanted
        else:
            hint = self._api.clean(f"choose one of {', '.join(each.name for each in workspaces)} with --workspace")
            raise MissingError(f"the token reaches no Vercel team {self._wanted!r}", hint=hint)
        return self._workspace

    def check_files(self, files: Mapping[str, Path]) -> None:
        check_limits("Vercel", files, FILES_MAX)

    def find_site(self, name: str, site_id: str = "") -> Site | None:
        action = "look up the project"
        reply = self._request("GET", f"/v9/projects/{segment(site_id or name)}", action, self._team(), accept=(404,))
        with self._api.reading(action):
            return None if reply.status == 404 else Site(text_field(reply.data, "id"), "")

    def create_site(self, name: str) -> Site:
        action, body = "create the project", {"name": name, "framework": None}
        try:
            reply = self._request("POST", "/v11/projects", action, self._team(), body=body, accept=(409,))
        except OutcomeUnknown:
            if site := self.find_site(name):
                return site
            raise
        if reply.status == 409:
            raise ConflictError(f"Vercel already has a project named {name}", code="site.name-taken")
        with self._api.reading(action):
            return Site(text_field(reply.data, "id"), "")

    def publish(
        self,
        name: str,
        files: Mapping[str, Path],
        progress: Callable[[str], None],
        *,
        spa: bool = False,
        site_id: str = "",
    ) -> Site:
        self.check_files(files)
        uploads = [Upload.of(f"{OUTPUT}/static/{path}", source) for path, source in sorted(files.items())]
        uploads.append(Upload.of(f"{OUTPUT}/config.json", output_config(files, spa=spa)))
        site_id = site_id or (self.find_site(name) or self.create_site(name)).id
        deployment_id = self._deploy(name, site_id, uploads, progress)
        progress("waiting for Vercel to serve the files")
        self._wait(deployment_id)
        return Site(site_id, self._production_url(site_id))

    def delete_site(self, name: str, site_id: str = "") -> None:
        path = f"/v9/projects/{segment(site_id or name)}"
        self._request("DELETE", path, "delete the project", self._team(), accept=(404,))

    def create_token(self, name: str) -> TokenInfo:
        action = "create a token"
        with self._api.reading(action):
            scopes = self._current_token().get("scopes") or []
            teams = [scope["teamId"] for scope in scopes if scope["type"] == "team"]
            is_limited = teams and not any(scope["type"] == "user" for scope in scopes)
            query = {"teamId": self._wanted if self._wanted in teams else teams[0]} if is_limited else {}
            made = self._request("POST", "/v3/user/tokens", action, query, body={"name": name}).data
            self._api.hide(secret := text_field(made, "bearerToken"))
            return TokenInfo(text_field(made["token"], "id"), name, secret)

    def list_tokens(self) -> Sequence[TokenInfo]:
        action = "list the tokens"
        with self._api.reading(action):
            tokens = self._items("/v5/user/tokens", "tokens", action, {})
            return [TokenInfo(text_field(token, "id"), str(token["name"])) for token in tokens]

    def current_token_id(self) -> str:
        with self._api.reading("look up the token"):
            return text_field(self._current_token(), "id")

    def revoke_token(self, token_id: str) -> None:
        self._request("DELETE", f"/v3/user/tokens/{segment(token_id)}", "revoke the token", accept=(404,))

    def _current_token(self) -> Any:
        return self._request("GET", "/v5/user/tokens/current", "look up the token").data["token"]

    def _deploy(self, name: str, project: str, uploads: list[Upload], progress: Callable[[str], None]) -> str:
        """Create a production deployment. Vercel refuses it with a list of the files that it lacks."""
        action = "create the deployment"
        # Without forceNew, Vercel may answer with an older deployment of the same files, which is not the live one.
        query = {**self._team(), "forceNew": "1", "skipAutoDetectionConfirmation": "1", "prebuilt": "1"}
        body = {
            "name": name,
            "project": project,
            "target": "production",
            "files": [{"file": upload.path, "sha": upload.digest, "size": upload.size} for upload in uploads],
            "projectSettings": {"framework": None},
        }
        for _ in range(UPLOAD_ROUNDS_MAX):
            reply = self._request("POST", "/v13/deployments", action, query, body=body, accept=(400,), repeatable=True)
            if reply.status < 300:
                with self._api.reading(action):
                    return text_field(reply.data, "id")
            if _error_of(reply).get("code") != "missing_files":
                raise self._api.error(action, reply)
            missing = requested_uploads(self._api, uploads, _error_of(reply).get("missing"))
            if len(missing) > HOBBY_UPLOADS_MAX:
                progress(
                    f"warning: this deploy needs {len(missing):,} uploads, and Vercel's Hobby plan refuses those after "
                    f"the first {HOBBY_UPLOADS_MAX:,} for a day; a later deploy uploads only the rest"
                )
            upload_all(missing, self._upload, progress)
        raise self._api.bad_answer(action, "it keeps asking for files that were uploaded")

    def _upload(self, upload: Upload) -> None:
        headers = {
            "Content-Type": "application/octet-stream",
            "x-vercel-digest": upload.digest,
            "x-now-digest": upload.digest,
            "x-now-size": str(upload.size),
        }
        action = f"upload {upload.path.removeprefix(f'{OUTPUT}/static/')}"
        self._request(
            "POST",
            "/v2/files",
            action,
            self._team(),
            content=upload.read(),
            headers=headers,
            repeatable=True,
            retries=PATIENT,
        )

    def _wait(self, deployment_id: str) -> None:
        """Wait until the project's domains point to the deployment."""
        action = "read the deployment's state"
        for _ in polls("Vercel"):
            found = self._request("GET", f"/v13/deployments/{segment(deployment_id)}", action, self._team()).data
            with self._api.reading(action):
                state, why = found["readyState"], ""
                if state in ENDS:
                    said = found.get("errorMessage") or found.get("readyStateReason")
                    why = f"Vercel blocked it: {said}" if said and state == "BLOCKED" else said or ENDS[state]
                elif found.get("aliasError"):
                    why = found["aliasError"]["message"]
                elif found.get("checksConclusion") == "failed":
                    why = "the project's checks failed"
                elif state == "READY" and found.get("aliasAssigned"):
                    return
                if why:
                    hint = "the live site is unchanged; Vercel's dashboard has the deployment's log"
                    why = self._api.clean(why)
                    raise FailedError("the deployment failed at Vercel", why=why, hint=hint, code="site.failed")

    def _production_url(self, project: str) -> str:
        """Return the project's oldest production domain. A deployment's own URLs change, and need a Vercel login."""
        action = "read the project's domains"
        query = {**self._team(), "production": "true", "limit": PAGE_ITEMS}
        with self._api.reading(action):
            domains = [
                domain
                for domain in self._items(f"/v9/projects/{segment(project)}/domains", "domains", action, query)
                if domain["verified"] and not domain.get("redirect") and not domain["name"].startswith("*")
            ]
            if not domains:
                hint = "add one in the project's settings at Vercel, then deploy again"
                raise FailedError("the project at Vercel has no production domain", hint=hint, code="site.failed")
            oldest = min(domains, key=lambda domain: domain.get("createdAt") or 0)
            return checked_url(self._api, f"https://{oldest['name']}")

    def _team(self) -> dict[str, Any]:
        workspace = self._workspace or self.select_workspace()
        return {"teamId": workspace} if workspace.startswith("team_") else {}

    def _items(
        self, path: str, key: str, action: str, query: Mapping[str, Any], accept: Collection[int] = ()
    ) -> Iterator[Any]:
        """Yield the items of all pages. A status in `accept` ends the list."""
        until = None
        for _ in self._api.pages(action):
            reply = self._request("GET", path, action, {**query, "until": until}, accept=accept)
            if reply.status in accept:
                return
            yield from reply.data[key]
            until = (reply.data.get("pagination") or {}).get("next")
            if until is None:
                return

    def _request(
        self,
        method: str,
        path: str,
        action: str,
        query: Mapping[str, Any] | None = None,
        *,
        accept: Collection[int] = (),
        **details: Any,
    ) -> Reply:
        """Send a request. Vercel answers a wrong token with 403 and a flag, which is reported like a 401."""
        reply = self._api.request(method, path, action, query=query, accept=(403, *accept), **details)
        if reply.status == 403 and (_error_of(reply).get("invalidToken") or _error_of(reply).get("missingToken")):
            raise self._api.error(action, Reply(401, reply.headers, reply.data))
        if reply.status == 403 and 403 not in accept:
            raise self._api.error(action, reply)
        return reply


def _error_of(reply: Reply) -> Mapping[str, Any]:
    error = reply.data.get("error") if isinstance(reply.data, dict) else None
    return error if isinstance(error, dict) else {}


ADAPTER = Vercel
