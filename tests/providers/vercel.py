"""A double of Vercel's REST API, and of its routing of prebuilt static deployments."""

from __future__ import annotations

import hashlib
import json
import re
import secrets
import time
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote

from tests.providers.double import Cloud, Double, Refusal, Request, Response, route
from tests.providers.schemas import OpenApi, openapi
from tests.providers.site_server import SiteServer

STATIC, CONFIG = ".vercel/output/static/", ".vercel/output/config.json"
BUILD_ERROR = "the planned build failure"
CODES = {400: "bad_request", 403: "forbidden", 404: "not_found", 409: "conflict", 429: "rate_limited"}


def add_missing_parameters(document: dict[str, Any]) -> None:
    """Add the parameter that Vercel's own client sends, and the cursor that the list of tokens implies."""
    paths = document["paths"]
    paths["/v13/deployments"]["post"]["parameters"].append(
        {"name": "prebuilt", "in": "query", "schema": {"enum": ["1"]}}
    )
    paths["/v5/user/tokens"]["get"]["parameters"] = [{"name": "until", "in": "query", "schema": {"type": "number"}}]
    add_blocked_state(paths["/v13/deployments/{idOrUrl}"])


@dataclass
class Project:
    id: str
    name: str
    team: str
    domains: list[dict[str, Any]] = field(default_factory=list)
    files: dict[str, bytes] = field(default_factory=dict)  # of the live deployment
    routes: list[dict[str, Any]] = field(default_factory=list)
    server: SiteServer | None = None

    def respond(self, path: str) -> Response:
        """Apply the routes before the file system, those after it, and then those for errors."""
        phases: dict[str, list[dict[str, Any]]] = {"": [], "filesystem": [], "error": []}
        phase = ""
        for rule in self.routes:
            phase = rule.get("handle", phase)
            phases[phase] += [rule] if "src" in rule else []
        for rules in phases.values():
            rule, target = _first_match(rules, path)
            if "Location" in rule.get("headers", {}):
                return Response(rule["status"], b"", {"Location": target})
            if (content := self._file(target)) is not None:
                return Response(rule.get("status", 200), content)
        return Response(404, b"NOT_FOUND")

    def _file(self, path: str) -> bytes | None:
        name = unquote(path).strip("/")
        return self.files.get(name, self.files.get(f"{name}/index.html".lstrip("/")))


def _first_match(rules: list[dict[str, Any]], path: str) -> tuple[dict[str, Any], str]:
    for rule in rules:
        if found := re.fullmatch(rule["src"], path, 0 if rule.get("caseSensitive") else re.IGNORECASE):
            target = rule.get("dest") or rule["headers"]["Location"]
            return rule, target.replace("$1", found[1]) if "$1" in target else target
    return {}, path


def add_blocked_state(node: Any) -> None:
    """Add the state of a deployment that is newer than this copy of Vercel's schema."""
    if isinstance(node, dict) and "CANCELED" in node.get("enum", ()):
        node["enum"].append("BLOCKED")
    for child in node.values() if isinstance(node, dict) else node if isinstance(node, list) else ():
        add_blocked_state(child)


class VercelDouble(Double):
    """`uploaded` lists the content of each upload. `token_records` has the metadata of each token, by its secret."""

    provider = "vercel"

    def __init__(self, cloud: Cloud) -> None:
        super().__init__(cloud)
        self.failed_state = "ERROR"  # in which a deployment ends with `fail_builds`
        self.teams: list[dict[str, Any]] = [{"id": "team_first", "slug": "first", "name": "First"}]
        self.default_team: str | None = "team_first"
        self.projects: dict[str, Project] = {}
        self.blobs: dict[tuple[str, str], bytes] = {}  # by team and digest
        self.uploaded: list[bytes] = []
        self.deployments: dict[str, dict[str, Any]] = {}
        self.token_records: dict[str, dict[str, Any]] = {}
        self._record(self.token)

    def load_schema(self) -> OpenApi | None:
        return openapi("vercel/vercel-openapi-2025-10.json", add_missing_parameters)

    def error_body(self, status: int, message: str) -> Any:
        return {"error": {"code": CODES.get(status, "internal_server_error"), "message": message}}

    def resources(self) -> list[str]:
        return sorted(project.name for project in self.projects.values())

    def add_strangers(self, name: str, count: int) -> None:
        for number in range(count):
            self.add_project(f"{name}-{number}")

    def add_project(self, name: str, team: str = "team_first") -> Project:
        project = Project(f"prj_{secrets.token_hex(10)}", name, team)
        self.projects[project.id] = project
        return project

    def close(self) -> None:
        super().close()
        for project in self.projects.values():
            if project.server:
                project.server.close()

    @route("GET", "/v2/user")
    def user(self, request: Request) -> Any:
        user = {"id": "user1", "email": "owner@example.com", "username": "owner", "defaultTeamId": self.default_team}
        return {"user": user}

    @route("GET", "/v2/teams")
    def list_teams(self, request: Request) -> Any:
        limited = {"limited": True, "limitedBy": ["scope"]}
        teams = [team | ({} if self._reaches(request, team["id"]) else limited) for team in self.teams]
        return self._page(request, "teams", teams)

    @route("POST", "/v11/projects")
    def create_project(self, request: Request) -> Any:
        name, team = request.json["name"], self._team(request)
        if not re.fullmatch(r"[a-z0-9._-]+", name) or "---" in name:
            raise Refusal(400, "invalid project name")
        if any((each.name, each.team) == (name, team) for each in self.projects.values()):
            raise Refusal(409, "Project already exists")
        project = self.add_project(name, team)
        project.server = SiteServer(self.cloud, project.respond)
        project.domains.append({"name": project.server.host, "verified": True, "redirect": None, "createdAt": 1})
        return {"id": project.id, "name": name, "accountId": team}

    @route("GET", "/v9/projects/{idOrName}")
    def show_project(self, request: Request, key: str) -> Any:
        project = self._project(request, key)
        return {"id": project.id, "name": project.name, "accountId": project.team}

    @route("DELETE", "/v9/projects/{idOrName}")
    def delete_project(self, request: Request, key: str) -> Any:
        if server := self.projects.pop(self._project(request, key).id).server:
            server.close()
        return Response(204)

    @route("GET", "/v9/projects/{idOrName}/domains")
    def list_domains(self, request: Request, key: str) -> Any:
        return self._page(request, "domains", self._project(request, key).domains[::-1])

    @route("POST", "/v2/files")
    def upload(self, request: Request) -> Any:
        digest = hashlib.sha1(request.content, usedforsecurity=False).hexdigest()
        if request.headers["x-vercel-digest"] != digest or request.headers["Content-Length"] is None:
            raise Refusal(400, "Digest is not valid")
        self.blobs[self._team(request), digest] = request.content
        self.uploaded.append(request.content)
        return {"urls": []}

    @route("POST", "/v13/deployments")
    def create_deployment(self, request: Request) -> Any:
        body, team = request.json, self._team(request)
        project = self._project(request, body["project"])
        if missing := [file["sha"] for file in body["files"] if (team, file["sha"]) not in self.blobs]:
            raise Refusal(
                400, body={"error": {"code": "missing_files", "message": "Missing files", "missing": missing}}
            )
        files = {file["file"]: self.blobs[team, file["sha"]] for file in body["files"]}
        assert all(len(files[file["file"]]) == file["size"] for file in body["files"])
        assert all(name == CONFIG or name.startswith(STATIC) for name in files), "Vercel would build this"
        assert json.loads(files[CONFIG])["version"] == 3 and body["target"] == "production"
        states = ["BUILDING", self.failed_state] if self.fail_builds else ["BUILDING", "READY", "assigned"]
        deployment_id = f"dpl_{secrets.token_hex(10)}"
        self.deployments[deployment_id] = {"project": project, "files": files, "states": states}
        return {"id": deployment_id, "readyState": "QUEUED", "aliasAssigned": False, "url": "protected.invalid"}

    @route("GET", "/v13/deployments/{idOrUrl}")
    def show_deployment(self, request: Request, deployment_id: str) -> Any:
        """Advance a deployment by one state. It is ready before the project's domains point to it."""
        deployment = self.deployments[deployment_id]
        project, states, files = (
            self._project(request, deployment["project"].id),
            deployment["states"],
            deployment["files"],
        )
        state = states.pop(0) if len(states) > 1 else states[0]
        if state == "assigned":
            project.routes = json.loads(files[CONFIG])["routes"]
            project.files = {name.removeprefix(STATIC): data for name, data in files.items() if name != CONFIG}
        error = {"errorMessage": BUILD_ERROR} if state == "ERROR" else {}
        is_assigned = state == "assigned"
        return {
            "id": deployment_id,
            "readyState": "READY" if is_assigned else state,
            "aliasAssigned": is_assigned,
            **error,
        }

    @route("POST", "/v3/user/tokens")
    def create_token(self, request: Request) -> Any:
        secret = f"vercel_{secrets.token_hex(16)}"
        self.tokens.add(secret)
        record = self._record(secret, request.json["name"], request.query.get("teamId", ""))
        return {"token": record, "bearerToken": secret}

    @route("GET", "/v5/user/tokens")
    def list_tokens(self, request: Request) -> Any:
        records = [self._record(secret) for secret in sorted(self.tokens)]
        return self._page(request, "tokens", records)

    @route("GET", "/v5/user/tokens/{tokenId}")
    def show_token(self, request: Request, token_id: str) -> Any:
        return {"token": self._record(request.token if token_id == "current" else self._secret_of(token_id))}

    @route("DELETE", "/v3/user/tokens/{tokenId}")
    def delete_token(self, request: Request, token_id: str) -> Any:
        self.tokens.remove(self._secret_of(token_id))
        return {"tokenId": token_id}

    def limit_token(self, team: str) -> None:
        """Restrict `token` to one team."""
        self.token_records[self.token]["scopes"] = [{"type": "team", "teamId": team}]

    def _record(self, secret: str, name: str = "made by hand", team: str = "") -> dict[str, Any]:
        scopes = [{"type": "team", "teamId": team} if team else {"type": "user"}]
        record = {"id": secrets.token_hex(32), "name": name, "scopes": scopes, "createdAt": int(time.time() * 1000)}
        return self.token_records.setdefault(secret, record)

    def _secret_of(self, token_id: str) -> str:
        for secret in self.tokens:
            if self._record(secret)["id"] == token_id:
                return secret
        raise Refusal(404, "Token not found")

    def _reaches(self, request: Request, team: str) -> bool:
        return self._record(request.token)["scopes"][0].get("teamId", team) == team

    def _team(self, request: Request) -> str:
        team = request.query.get("teamId")
        if team and (team not in [each["id"] for each in self.teams] or not self._reaches(request, team)):
            raise Refusal(403, "Not authorized")
        return team or self.default_team or "user1"

    def _project(self, request: Request, key: str) -> Project:
        team = self._team(request)
        for project in self.projects.values():
            if key in (project.id, project.name) and project.team == team:
                return project
        raise Refusal(404, "Project not found")

    def _page(self, request: Request, key: str, items: list[dict[str, Any]]) -> dict[str, Any]:
        first = int(request.query.get("until", 0))
        end = first + min(self.page_size, int(request.query.get("limit", 20)))
        pagination = {"count": len(items[first:end]), "next": end if end < len(items) else None, "prev": None}
        return {key: items[first:end], "pagination": pagination}

    def _dispatch(self, request: Request) -> Response:
        """Answer a wrong token as Vercel does: with 403."""
        try:
            return super()._dispatch(request)
        except Refusal as refusal:
            if refusal.status != 401 or refusal.body is not None:
                raise
            error = {"code": "forbidden", "message": "Not authorized", "invalidToken": True}
            raise Refusal(403, body={"error": error}) from None
