"""Netlify: static sites, deployed by file digest. Such a deploy runs no build."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

from mesh.errors import ConflictError, FailedError, MissingError, OutcomeUnknown, UsageError
from mesh.text_files import as_utf8
from scheduler.providers.adapter import Account, Site, StaticHost, Workspace
from scheduler.providers.api import PATIENT, ProviderApi, segment
from scheduler.providers.uploads import (
    Upload,
    check_limits,
    checked_url,
    one_at_a_time,
    polls,
    read_content,
    requested_uploads,
    text_field,
    upload_all,
)

API_URL = "https://api.netlify.com/api/v1"
FILES_MAX = 54_000
PAGE_ITEMS = 100

SYNC_FILES_MAX = 100
"""Netlify compares a longer list of digests in the background."""

REDIRECTS = "_redirects"
SPA_RULE = b"/* /index.html 200\n"
"""Netlify applies the first rule that matches, and only if the path has no file."""

UPLOAD_RETRIES = replace(PATIENT, statuses=(401,))
"""Netlify now and then answers an upload with 401 although the token is valid; its own client retries that too."""

UPLOADED = ("uploaded", "processing", "processed", "ready")
FAILED = ("error", "rejected")


class Netlify(StaticHost):
    def __init__(self, token: Callable[[], str], workspace: str = "") -> None:
        self._api = ProviderApi("netlify", API_URL, one_at_a_time(token))
        self._wanted = workspace
        self._workspace: Workspace | None = None

    def whoami(self) -> Account:
        action = "check the token"
        user = self._api.request("GET", "/user", action).data
        with self._api.reading(action):
            return Account(str(user.get("email") or user.get("full_name") or user["id"]), self._teams())

    def select_workspace(self, preferred: str = "") -> str:
        return self._select(preferred).id

    def check_files(self, files: Mapping[str, Path]) -> None:
        check_limits("Netlify", files, FILES_MAX)
        seen: dict[str, str] = {}
        for path in sorted(files):
            if "#" in path or "?" in path:
                why = "Netlify does not allow # or ? in a file name"
                raise UsageError(f"cannot publish {path} at Netlify", why=why, hint="rename the file")
            if (other := seen.setdefault(path.lower(), path)) != path:
                why = "Netlify ignores case in paths"
                raise UsageError(f"cannot publish both {other} and {path} at Netlify", why=why, hint="rename one")

    def find_site(self, name: str, site_id: str = "") -> Site | None:
        action = "look up the site"
        with self._api.reading(action):
            if site_id:
                reply = self._api.request("GET", f"/sites/{segment(site_id)}", action, accept=(404,))
                return None if reply.status == 404 else self._site(reply.data)
            for page in self._api.pages(action):  # the filter also matches longer names
                query = {"name": name, "page": page, "per_page": PAGE_ITEMS}
                reply = self._api.request("GET", self._sites_path(), action, query=query)
                if found := [site for site in reply.data if site["name"] == name]:
                    return self._site(found[0])
                if len(reply.data) < PAGE_ITEMS and 'rel="next"' not in reply.headers.get("link", ""):
                    break
        return None

    def create_site(self, name: str) -> Site:
        action = "create the site"
        body = {"name": name, "processing_settings": {"html": {"pretty_urls": False}}}  # it would rewrite links
        try:
            reply = self._api.request("POST", self._sites_path(), action, body=body, accept=(422,))
        except OutcomeUnknown:
            if site := self.find_site(name):
                return site
            raise
        if reply.status == 422:
            if "must be unique" in json.dumps(reply.data):
                raise ConflictError(f"the name {name} is taken at Netlify", code="site.name-taken")
            raise self._api.error(action, reply)
        with self._api.reading(action):
            return self._site(reply.data)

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
        sources: dict[str, Path | bytes] = dict(files)
        if spa and "index.html" in files:
            own_rules = b"".join(as_utf8([read_content(sources.get(REDIRECTS, b""))], REDIRECTS))
            sources[REDIRECTS] = own_rules + b"\n" + SPA_RULE
        uploads = [Upload.of(path, source) for path, source in sorted(sources.items())]
        digests = {f"/{upload.path}": upload.digest for upload in uploads}
        title = f"freecloud {hashlib.sha256(json.dumps(digests).encode()).hexdigest()[:32]}"
        site_id = site_id or (self.find_site(name) or self.create_site(name)).id
        path, action = f"/sites/{segment(site_id)}", "look up the site"
        with self._api.reading(action):
            found = self._api.request("GET", path, action).data
            site, live = self._site(found), found.get("published_deploy") or {}
            if live.get("title") == title:
                progress("Netlify already serves these files, so no credits are spent")
                return site
            if live.get("locked"):
                hint = "unlock it on the site's Deploys page at Netlify"
                raise ConflictError(f"{name} is locked to its current deploy at Netlify", hint=hint)
        action, body = "create the deploy", {"files": digests, "async": len(digests) > SYNC_FILES_MAX}
        deploy = self._api.request("POST", f"{path}/deploys", action, query={"title": title}, body=body).data
        with self._api.reading(action):
            deploy_path = f"/deploys/{segment(text_field(deploy, 'id'))}"
            if body["async"]:
                deploy = self._wait(deploy_path, ("prepared", "uploading", *UPLOADED))
            required = deploy.get("required") or []
        upload_all(requested_uploads(self._api, uploads, required), partial(self._upload, deploy_path), progress)
        progress("waiting for Netlify to serve the files")
        self._wait(deploy_path, ("ready",))
        return site

    def delete_site(self, name: str, site_id: str = "") -> None:
        if not site_id and (site := self.find_site(name)):
            site_id = site.id
        if site_id:
            self._api.request("DELETE", f"/sites/{segment(site_id)}", "delete the site", accept=(404,))

    def _upload(self, deploy_path: str, upload: Upload) -> None:
        path, action = f"{deploy_path}/files/{quote(upload.path)}", f"upload {upload.path}"
        headers = {"Content-Type": "application/octet-stream"}
        reply = self._api.request(
            "PUT", path, action, content=upload.read(), headers=headers, accept=(422,), retries=UPLOAD_RETRIES
        )
        if reply.status == 422:  # also the answer to a retry of an upload that had arrived
            deploy = self._deploy(deploy_path)
            with self._api.reading(action):
                if deploy["state"] not in UPLOADED and upload.digest in (deploy.get("required") or []):
                    raise self._api.error(action, reply)

    def _wait(self, deploy_path: str, states: Collection[str]) -> Any:
        for _ in polls("Netlify"):
            if (deploy := self._deploy(deploy_path))["state"] in states:
                break
        return deploy

    def _deploy(self, deploy_path: str) -> Any:
        """Return a deploy, unless it has failed."""
        action = "read the deploy's state"
        deploy = self._api.request("GET", deploy_path, action).data
        with self._api.reading(action):
            if deploy["state"] in FAILED:
                why = self._api.clean(deploy.get("error_message") or "no reason given")
                hint = "the live site is unchanged; Netlify's dashboard has the deploy's log"
                raise FailedError("the deploy failed at Netlify", why=why, hint=hint, code="site.failed")
        return deploy

    def _site(self, site: Any) -> Site:
        return Site(text_field(site, "id"), checked_url(self._api, site.get("ssl_url") or site["url"]))

    def _teams(self) -> tuple[Workspace, ...]:
        action = "list the teams"
        teams = self._api.request("GET", "/accounts", action).data
        with self._api.reading(action):
            return tuple(Workspace(text_field(team, "id"), text_field(team, "slug")) for team in teams)

    def _select(self, preferred: str) -> Workspace:
        teams = self._teams()
        found = [team for team in teams if team.id == preferred]
        found += [team for team in teams if self._wanted in ("", team.id, team.name)]
        if not found:
            names = self._api.clean(", ".join(team.name for team in teams))
            hint = f"choose one of {names} with --workspace" if teams else "create one in Netlify's dashboard"
            wanted = f" {self._wanted!r}" if self._wanted else ""
            raise MissingError(f"the token reaches no Netlify team{wanted}", hint=hint)
        self._workspace = found[0]
        return found[0]

    def _sites_path(self) -> str:
        return f"/{segment((self._workspace or self._select('')).name)}/sites"


ADAPTER = Netlify
