"""A double of Render's REST API, and of its free web services."""

from __future__ import annotations

import secrets
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from tests.providers.containers import Container
from tests.providers.double import Cloud, Double, Refusal, Request, Response, route
from tests.providers.schemas import OpenApi, openapi

PORT = 10000
BUILD_ERROR = "error: failed to solve: the planned build failure"
STATUS = {"none": "created", "starting": "update_in_progress", "live": "live", "failed": "update_failed"}


def add_free_plan(document: dict[str, Any]) -> None:
    """Add the plan that Render accepts for a web service, and that this copy of its schema lacks."""
    document["components"]["schemas"]["paidPlan"]["enum"].append("free")


@dataclass
class RenderService:
    id: str
    settings: dict[str, Any]  # the body that created it, with later changes
    variables: dict[str, str] = field(default_factory=dict)
    container: Container | None = None
    deploys: list[dict[str, Any]] = field(default_factory=list)  # newest first
    build_log: list[tuple[float, str]] = field(default_factory=list)
    suspenders: list[str] = field(default_factory=list)

    def document(self) -> dict[str, Any]:
        shown = {key: self.settings[key] for key in ("name", "ownerId", "type", "repo") if key in self.settings}
        details = {**self.settings["serviceDetails"], "url": self.container.url if self.container else ""}
        suspended = "suspended" if self.suspenders else "not_suspended"
        return {
            **shown,
            "id": self.id,
            "suspended": suspended,
            "suspenders": self.suspenders,
            "serviceDetails": details,
        }


class RenderDouble(Double):
    """Set `sleep_after_s` before a service is created, or on its container, for the free plan's sleep."""

    provider = "render"
    prefix = "/v1"

    def __init__(self, cloud: Cloud) -> None:
        super().__init__(cloud)
        self.owners = [{"id": "tea-first", "name": "My workspace", "email": "owner@example.com", "type": "team"}]
        self.services: dict[str, RenderService] = {}
        self.has_card = False
        self.sleep_after_s: float | None = None

    def load_schema(self) -> OpenApi | None:
        return openapi("render/render-openapi-2025-09.json", add_free_plan)

    @property
    def container(self) -> Container:
        """Return the container of the only service."""
        (container,) = [service.container for service in self.services.values() if service.container]
        return container

    def resources(self) -> list[str]:
        return sorted(service.settings["name"] for service in self.services.values())

    def add_strangers(self, name: str, count: int) -> None:
        for number in range(count):
            settings = {"name": f"{name}-{number}", "ownerId": "tea-first", "type": "web_service", "serviceDetails": {}}
            self.services = {f"srv-other{number}": RenderService(f"srv-other{number}", settings), **self.services}

    @route("GET", "/users")
    def user(self, request: Request) -> Any:
        return {"email": "owner@example.com", "name": "Owner"}

    @route("GET", "/owners")
    def list_owners(self, request: Request) -> Any:
        return self._page(request, "owner", self.owners)

    @route("GET", "/services")
    def list_services(self, request: Request) -> Any:
        """List services. The schema does not say how `name` matches, so this takes the widest reading."""
        name, owner = request.query.get("name", ""), request.query.get("ownerId")
        found = [service.document() for service in self.services.values() if name in service.settings["name"]]
        return self._page(request, "service", [one for one in found if owner in (None, one["ownerId"])])

    @route("POST", "/services")
    def create(self, request: Request) -> Any:
        body, details = request.json, request.json["serviceDetails"]
        if body["ownerId"] not in [owner["id"] for owner in self.owners]:
            raise Refusal(404, "not found: owner")
        if details.get("plan", "starter") != "free" and not self.has_card:
            raise Refusal(402, "Payment information is required to complete this request.")
        if body["name"] in self.resources():
            raise Refusal(400, f"name: ({body['name']}) already in use")
        if ("image" in body) != (details["runtime"] == "image") or ("image" in body) == ("repo" in body):
            raise Refusal(400, "a service needs a repo, or an image with the runtime image")
        variables = {each["key"]: each["value"] for each in body.pop("envVars", ())}
        container = self.cloud.containers.add(body["name"])
        container.sleep_after_s = self.sleep_after_s if details.get("plan") == "free" else None
        service = RenderService(f"srv-{secrets.token_hex(10)}", body, variables, container)
        self.services[service.id] = service
        return Response(201, {"service": service.document(), "deployId": self._deploy(service)["id"]})

    @route("GET", "/services/{serviceId}")
    def show(self, request: Request, service_id: str) -> Any:
        return self._service(service_id).document()

    @route("PATCH", "/services/{serviceId}")
    def update(self, request: Request, service_id: str) -> Any:
        service, body = self._service(service_id), request.json
        details = service.settings["serviceDetails"] | body.get("serviceDetails", {})
        if (details["runtime"] == "image") != (service.settings["serviceDetails"]["runtime"] == "image"):
            raise Refusal(400, "cannot change between an image and a repository")
        service.settings |= body | {"serviceDetails": details}
        return service.document()

    @route("DELETE", "/services/{serviceId}")
    def delete(self, request: Request, service_id: str) -> Any:
        if container := self._service(service_id).container:
            container.close()
        del self.services[service_id]
        return Response(204)

    @route("PUT", "/services/{serviceId}/env-vars/{envVarKey}")
    def set_variable(self, request: Request, service_id: str, key: str) -> Any:
        self._service(service_id).variables[key] = request.json["value"]
        return {"key": key, "value": request.json["value"]}

    @route("POST", "/services/{serviceId}/deploys")
    def start_deploy(self, request: Request, service_id: str) -> Any:
        return Response(201, self._deploy(self._service(service_id), request.json.get("commitId", "")))

    @route("POST", "/services/{serviceId}/deploys/{deployId}/cancel")
    def cancel_deploy(self, request: Request, service_id: str, deploy_id: str) -> Any:
        service = self._service(service_id)
        if service.deploys[0]["id"] != deploy_id or service.container.state != "starting":
            raise Refusal(400, "the deploy is not in progress")
        service.container.cancel()
        service.deploys[0]["status"] = "canceled"
        return service.deploys[0]

    @route("GET", "/services/{serviceId}/deploys")
    def list_deploys(self, request: Request, service_id: str) -> Any:
        service = self._service(service_id)
        if service.container and service.deploys[0]["status"] not in ("build_failed", "canceled"):
            service.deploys[0]["status"] = STATUS[service.container.state]
        return self._page(request, "deploy", service.deploys)

    @route("GET", "/logs")
    def logs(self, request: Request) -> Any:
        query, service = request.query, self._service(request.query["resource"])
        if query["ownerId"] != service.settings["ownerId"]:
            raise Refusal(403, "the resource belongs to another workspace")
        since = datetime.fromisoformat(query["startTime"]).timestamp() if "startTime" in query else time.time() - 3600
        if since < time.time() - 7 * 24 * 3600:
            raise Refusal(400, "startTime is before the retention period")
        kept = service.build_log if query.get("type") == "build" else service.container.logs
        lines = [
            {"id": f"log-{number}", "message": text, "timestamp": datetime.fromtimestamp(at, UTC).isoformat()}
            for number, (at, text) in enumerate(kept)
            if at >= since
        ]
        limit = int(query.get("limit", 20))
        return {"hasMore": len(lines) > limit, "logs": lines[::-1][:limit]}

    def _deploy(self, service: RenderService, commit: str = "") -> dict[str, Any]:
        deploy: dict[str, Any] = {"id": f"dep-{secrets.token_hex(10)}", "status": "created"}
        if "repo" in service.settings:
            deploy["commit"] = {"id": commit or secrets.token_hex(20)}
        service.deploys.insert(0, deploy)
        if self.fail_builds:
            deploy["status"] = "build_failed"
            service.build_log += [(time.time(), "==> Building"), (time.time(), f"\x1b[31m{BUILD_ERROR}\x1b[0m")]
            return deploy
        own = {"PORT": str(PORT), "RENDER": "true", "RENDER_EXTERNAL_URL": service.container.url}
        service.container.deploy(own | service.variables, int(service.variables.get("PORT", PORT)))
        return deploy

    def _service(self, service_id: str) -> RenderService:
        if service_id not in self.services:
            raise Refusal(404, f"not found: service: {service_id}")
        return self.services[service_id]

    def _page(self, request: Request, key: str, items: list[dict[str, Any]]) -> list[dict[str, Any]]:
        cursor = request.query.get("cursor")
        first = [item["id"] for item in items].index(cursor) + 1 if cursor else 0
        size = min(self.page_size, int(request.query.get("limit", 20)))
        return [{"cursor": item["id"], key: item} for item in items[first : first + size]]
