"""The adapter for Render's REST API. A node is one web service."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any
from urllib.parse import urlsplit

from mesh.errors import FailedError, OutcomeUnknown, UsageError
from mesh.transports.address import HEALTH_PATH
from scheduler.providers.adapter import (
    VISITOR_HEADER,
    Account,
    Deployment,
    LogLine,
    NodeHost,
    Service,
    ServiceSpec,
    Workspace,
)
from scheduler.providers.api import ProviderApi, segment
from scheduler.providers.sources import RENDER_STEPS, branch_or_commit

BASE_URL = "https://api.render.com/v1"
FREE = "free"
PAGE_SIZE = 100
LOG_AGE_S_MAX = 24 * 3600
"""Render refuses to search before its retention period, which is a week on the free plan."""

FORGES = ("github.com", "gitlab.com", "bitbucket.org")

EDGE = {VISITOR_HEADER: "CF-Connecting-IP"}
"""Every request passes Cloudflare, which sets this header and puts its own public address in X-Forwarded-For."""

STATES: dict[str, Any] = {
    "created": "queued",
    "queued": "queued",
    "build_in_progress": "building",
    "live": "live",
    "build_failed": "failed",
    "update_failed": "failed",
    "pre_deploy_failed": "failed",
    "canceled": "failed",
    "deactivated": "failed",
}


class Render(NodeHost):
    def __init__(self, token: Callable[[], str], workspace: str) -> None:
        self._api = ProviderApi("render", BASE_URL, token)
        self._workspace = workspace

    def whoami(self) -> Account:
        action = "check the token"
        with self._api.reading(action):
            return Account(str(self._api.request("GET", "/users", action).data["email"]), self._workspaces())

    def check(self, spec: ServiceSpec) -> str:
        if not spec.image and (urlsplit(spec.repo).hostname or "").removeprefix("www.") not in FORGES:
            why = f"Render builds only repositories at {', '.join(FORGES)}"
            raise UsageError("cannot build this repository at Render", why=why, hint=RENDER_STEPS)
        _revision(spec)
        if spec.region and not re.fullmatch("[a-z]+", spec.region):
            raise UsageError(f"invalid Render region {spec.region[:40]!r}", hint="try oregon, frankfurt or singapore")
        return "" if spec.plan in ("", FREE) else f"Render charges for the {spec.plan} plan until you remove the node."

    def find(self, name: str) -> Service | None:
        with self._api.reading("list the services"):
            found = self._find(name)
            return None if found is None else _service(found)

    def create(self, spec: ServiceSpec) -> Service:
        self._api.hide(*spec.variables.values())
        spec, (_, commit) = replace(spec, variables={**spec.variables, **EDGE}), _revision(spec)
        with self._api.reading("create the service"):
            found = self._get(spec.service_id) or self._find(spec.name)
            if found is not None and (found["serviceDetails"]["runtime"] == "image") != bool(spec.image):
                self._delete(found)  # Render cannot switch a service between an image and a repository
                found = None
            if found is None:
                service = _service(self._create(spec))
                if commit and self._commit(service) != commit:  # a new service builds the head of its branch
                    self._deploy(service, commit)
                return service
            service = _service(found)
            changes = {**self._source(spec), "serviceDetails": {"plan": spec.plan or FREE}}
            self._api.request("PATCH", _path(service), "update the service", body=changes)
            self._put_variables(service, spec.variables)
            self._deploy(service, commit)
            return service

    def deployment(self, service: Service) -> Deployment:
        action = "read the state of the service"
        with self._api.reading(action):
            found = self._api.request("GET", _path(service), action).data
            if found["suspended"] == "suspended":
                return Deployment("suspended", f"suspended by {', '.join(found['suspenders']) or 'Render'}")
            status = self._newest_deploy(service).get("status")
            if status is None:
                return Deployment("none")
            return Deployment(STATES.get(status, "starting"), status.replace("_", " "))

    def set_env(self, service: Service, variables: Mapping[str, str]) -> None:
        self._api.hide(*variables.values())
        commit = self._commit(service)
        self._put_variables(service, variables)
        self._deploy(service, commit)

    def logs(self, service: Service, since_ms: int, *, build: bool = False) -> Sequence[LogLine]:
        action = "read the logs"
        start = datetime.fromtimestamp(max(since_ms / 1000, time.time() - LOG_AGE_S_MAX), UTC)
        query = {
            "ownerId": self._owner(),
            "resource": service.id,
            "type": "build" if build else "app",
            "startTime": start.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "direction": "backward",
            "limit": PAGE_SIZE,
        }
        with self._api.reading(action):
            found = self._api.request("GET", "/logs", action, query=query).data["logs"] or ()
            times = [(datetime.fromisoformat(line["timestamp"]), str(line["message"])) for line in found]
            if times and times[0][0] >= times[-1][0]:
                times.reverse()
            return [LogLine(int(at.timestamp() * 1000), text) for at, text in times]

    def delete(self, name: str, service_id: str = "") -> bool:
        with self._api.reading("delete the service"):
            services = {found["id"]: found for found in (self._get(service_id), self._find(name)) if found}
            for found in services.values():
                self._delete(found)
        return bool(services)

    def _create(self, spec: ServiceSpec) -> Any:
        details = {
            "runtime": "image" if spec.image else "docker",
            "plan": spec.plan or FREE,  # the default plan is a paid one
            "healthCheckPath": HEALTH_PATH,
            **({"region": spec.region} if spec.region else {}),
        }
        body = {
            "type": "web_service",
            "name": spec.name,
            "ownerId": self._owner(),
            "autoDeploy": "no",
            "envVars": [{"key": key, "value": value} for key, value in spec.variables.items()],
            "serviceDetails": details,
            **self._source(spec),
        }
        try:
            return self._api.request("POST", "/services", "create the service", body=body).data["service"]
        except OutcomeUnknown:
            if (found := self._find(spec.name)) is None:
                raise
            return found

    def _source(self, spec: ServiceSpec) -> dict[str, Any]:
        if spec.image:
            return {"image": {"ownerId": self._owner(), "imagePath": spec.image}}
        branch, _ = _revision(spec)
        return {"repo": spec.repo, **({"branch": branch} if branch else {})}

    def _put_variables(self, service: Service, variables: Mapping[str, str]) -> None:
        for key, value in variables.items():
            self._api.request("PUT", f"{_path(service)}/env-vars/{segment(key)}", f"set {key}", body={"value": value})

    def _deploy(self, service: Service, commit: str) -> None:
        """Start a deployment, in place of one that is under way. Render might otherwise finish that one first."""
        action = "cancel the previous deployment"
        with self._api.reading(action):
            newest = self._newest_deploy(service)
            if newest and STATES.get(newest["status"]) not in ("live", "failed"):
                path = f"{_path(service)}/deploys/{segment(newest['id'])}/cancel"
                self._api.request("POST", path, action, accept=(400, 404, 409), repeatable=True)  # it may have ended
        body = {"commitId": commit} if commit else {}
        self._api.request("POST", f"{_path(service)}/deploys", "start a deployment", body=body, repeatable=True)

    def _commit(self, service: Service) -> str:
        with self._api.reading("list the deployments"):
            return str((self._newest_deploy(service).get("commit") or {}).get("id", ""))

    def _newest_deploy(self, service: Service) -> Any:
        page = self._api.request("GET", f"{_path(service)}/deploys", "list the deployments", query={"limit": 1}).data
        return next(iter(page), {"deploy": {}})["deploy"]

    def _delete(self, found: Any) -> None:
        self._api.request("DELETE", f"/services/{segment(found['id'])}", "delete the service", accept=(404, 410))

    def _get(self, service_id: str) -> Any:
        if not service_id:
            return None
        reply = self._api.request("GET", f"/services/{segment(service_id)}", "find the service", accept=(404, 410))
        return reply.data if reply.status == 200 else None

    def _find(self, name: str) -> Any:
        services = self._list("/services", "service", "list the services", name=name, ownerId=self._owner())
        return next((service for service in services if service["name"] == name), None)

    def _owner(self) -> str:
        if not self._workspace:
            workspaces = self._workspaces()
            if not workspaces:
                raise FailedError("the Render account has no workspace", hint="create one in Render's dashboard")
            self._workspace = workspaces[0].id
        return self._workspace

    def _workspaces(self) -> tuple[Workspace, ...]:
        action = "list the workspaces"
        with self._api.reading(action):
            return tuple(Workspace(str(one["id"]), str(one["name"])) for one in self._list("/owners", "owner", action))

    def _list(self, path: str, key: str, action: str, **filters: str) -> Iterator[Any]:
        """Yield the items of all pages. Only an empty page is a sure end, because the server may shorten pages."""
        cursor = ""
        for _ in self._api.pages(action):
            page = self._api.request("GET", path, action, query={**filters, "limit": PAGE_SIZE, "cursor": cursor}).data
            if not isinstance(page, list):
                raise self._api.bad_answer(action, "it is not a list")
            if not page:
                return
            yield from (item[key] for item in page)
            cursor = page[-1]["cursor"]


def _revision(spec: ServiceSpec) -> tuple[str, str]:
    return branch_or_commit(spec.ref if spec.repo else "", "Render", commit_chars_min=40)


def _service(found: Any) -> Service:
    return Service(str(found["id"]), str(found["name"]), str(found["serviceDetails"]["url"]))


def _path(service: Service) -> str:
    return f"/services/{segment(service.id)}"


ADAPTER = Render
