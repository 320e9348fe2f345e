"""A double of Netlify's REST API, and of its serving of static deploys."""

from __future__ import annotations

import hashlib
import secrets
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote

from tests.providers.double import Cloud, Double, Refusal, Request, Response, route
from tests.providers.schemas import OpenApi, openapi
from tests.providers.site_server import SiteServer

BUILD_ERROR = "the planned build failure"
CREDITS_PER_DEPLOY = 15


@dataclass
class NetlifySite:
    id: str
    name: str
    team: str  # its slug
    url: str = "https://stranger.invalid"
    published: dict[str, Any] | None = None
    files: dict[str, bytes] = field(default_factory=dict)  # of the live deploy, by path in lower case
    server: SiteServer | None = None

    def document(self) -> dict[str, Any]:
        live = {"published_deploy": self.published} if self.published else {}
        return {"id": self.id, "name": self.name, "account_slug": self.team, "ssl_url": self.url, **live}

    def respond(self, path: str) -> Response:
        """Serve a file, or else apply the first rule of _redirects that matches, or else serve 404.html."""
        if (content := self._file(path)) is not None:
            return Response(200, content)
        for line in self.files.get("/_redirects", b"").decode().splitlines():
            if not line.strip() or line.startswith("#"):
                continue
            source, target, status = [*line.split(), "301"][:3]
            if source == path or (source.endswith("*") and path.startswith(source[:-1])):
                if status.startswith("3"):
                    return Response(int(status), b"", {"Location": target})
                if (content := self._file(target)) is not None:
                    return Response(int(status), content)
        return Response(404, self.files.get("/404.html", b"Page not found"))

    def _file(self, path: str) -> bytes | None:
        path = unquote(path).lower().rstrip("/")
        names = [] if path in ("/_redirects", "/_headers") else [path, f"{path}.html", f"{path}/index.html"]
        return next((self.files[name] for name in names if name in self.files), None)


@dataclass
class Deploy:
    id: str
    site: NetlifySite
    title: str
    digests: dict[str, str]
    required: list[str]
    state: str

    def document(self) -> dict[str, Any]:
        required = [] if self.state == "preparing" else list(self.required)
        error = {"error_message": BUILD_ERROR} if self.state == "error" else {}
        return {"id": self.id, "state": self.state, "title": self.title, "required": required, **error}


class NetlifyDouble(Double):
    """`uploaded` lists the content of each upload. The next `names_taken` new names belong to other customers."""

    provider = "netlify"
    prefix = "/api/v1"

    def __init__(self, cloud: Cloud) -> None:
        super().__init__(cloud)
        self.teams = [{"id": "5a1f00000000000000000001", "slug": "first", "name": "First"}]
        self.sites: dict[str, NetlifySite] = {}
        self.deploys: dict[str, Deploy] = {}
        self.blobs: dict[str, bytes] = {}
        self.uploaded: list[bytes] = []
        self.names_taken = 0
        self.credits = 10_000

    def load_schema(self) -> OpenApi | None:
        return openapi("netlify/netlify-openapi3-converted.json")

    def error_body(self, status: int, message: str) -> Any:
        return {"code": status, "message": message}

    def resources(self) -> list[str]:
        return sorted(site.name for site in self.sites.values())

    def add_strangers(self, name: str, count: int) -> None:
        for number in range(count):
            self.add_site(f"{name}-{number}")

    def add_site(self, name: str, team: str = "first") -> NetlifySite:
        site = NetlifySite(secrets.token_hex(16), name, team)
        self.sites = {site.id: site, **self.sites}
        return site

    def close(self) -> None:
        super().close()
        for site in self.sites.values():
            if site.server:
                site.server.close()

    @route("GET", "/user")
    def user(self, request: Request) -> Any:
        return {"id": "user1", "email": "owner@example.com", "full_name": "Owner"}

    @route("GET", "/accounts")
    def list_teams(self, request: Request) -> Any:
        return self.teams

    @route("GET", "/{account_slug}/sites")
    def list_sites(self, request: Request, team: str) -> Any:
        self._check_team(team)
        name, page = request.query.get("name", ""), int(request.query.get("page", 1))
        found = [site.document() for site in self.sites.values() if site.team == team and name in site.name]
        size = min(self.page_size, int(request.query.get("per_page", 100)))
        link = {"Link": f'<{request.path}?page={page + 1}>; rel="next"'} if page * size < len(found) else {}
        return Response(200, found[(page - 1) * size : page * size], link)

    @route("POST", "/{account_slug}/sites")
    def create_site(self, request: Request, team: str) -> Any:
        self._check_team(team)
        if self.names_taken or request.json["name"] in self.resources():
            self.names_taken = max(0, self.names_taken - 1)
            raise Refusal(422, body={"errors": {"subdomain": ["must be unique"]}})
        site = self.add_site(request.json["name"], team)
        site.server = SiteServer(self.cloud, site.respond)
        site.url = f"https://{site.server.host}"
        return Response(201, site.document())

    @route("GET", "/sites/{site_id}")
    def show_site(self, request: Request, site_id: str) -> Any:
        return self._site(site_id).document()

    @route("DELETE", "/sites/{site_id}")
    def delete_site(self, request: Request, site_id: str) -> Any:
        if server := self.sites.pop(self._site(site_id).id).server:
            server.close()
        return Response(204)

    @route("POST", "/sites/{site_id}/deploys")
    def create_deploy(self, request: Request, site_id: str) -> Any:
        site, digests = self._site(site_id), request.json["files"]
        if self.credits < CREDITS_PER_DEPLOY:
            raise Refusal(403, "Account credit usage exceeded - new deploys are blocked until credits are added")
        if any("#" in path or "?" in path for path in digests):
            raise Refusal(422, "Invalid filename")
        required = sorted({digest for digest in digests.values() if digest not in self.blobs})
        state = "preparing" if request.json.get("async") else "uploading" if required else "uploaded"
        deploy = Deploy(secrets.token_hex(12), site, request.query.get("title", ""), digests, required, state)
        self.deploys[deploy.id] = deploy
        return deploy.document()

    @route("PUT", "/deploys/{deploy_id}/files/{path}")
    def upload(self, request: Request, deploy_id: str, path: str) -> Any:
        deploy, digest = self.deploys[deploy_id], hashlib.sha1(request.content, usedforsecurity=False).hexdigest()
        assert request.headers["Content-Type"] == "application/octet-stream" and deploy.state != "preparing"
        if deploy.digests.get(f"/{path}") != digest or digest not in deploy.required:
            raise Refusal(422, "No records matched")
        self.blobs[digest] = request.content
        self.uploaded.append(request.content)
        deploy.required.remove(digest)
        deploy.state = "uploading" if deploy.required else "uploaded"
        return {"path": f"/{path}", "sha": digest, "size": len(request.content)}

    @route("GET", "/deploys/{deploy_id}")
    def show_deploy(self, request: Request, deploy_id: str) -> Any:
        """Show a deploy, and advance it by one state."""
        deploy = self.deploys[deploy_id]
        shown = deploy.document()
        if deploy.state == "preparing":
            deploy.state = "prepared"
        elif deploy.state in ("prepared", "uploaded") and not deploy.required:
            deploy.state = "processing"
        elif deploy.state == "processing":
            deploy.state = "error" if self.fail_builds else "ready"
            if deploy.state == "ready":
                self.credits -= CREDITS_PER_DEPLOY
                deploy.site.published = deploy.document()
                deploy.site.files = {path.lower(): self.blobs[digest] for path, digest in deploy.digests.items()}
        return shown

    def _check_team(self, slug: str) -> None:
        if slug not in [team["slug"] for team in self.teams]:
            raise Refusal(404, "Not Found")

    def _site(self, site_id: str) -> NetlifySite:
        if site_id not in self.sites:
            raise Refusal(404, "Not Found")
        self._check_team(self.sites[site_id].team)
        return self.sites[site_id]
