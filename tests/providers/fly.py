"""A double of Fly.io's Machines API, GraphQL API and log endpoint, and of its machines."""

from __future__ import annotations

import secrets
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, ClassVar

from graphql import GraphQLError

from tests.providers.containers import Container
from tests.providers.double import Cloud, Double, Refusal, Request, Response, route
from tests.providers.resolvers import page_of, resolvers
from tests.providers.schemas import OpenApi, openapi

PULL_ERROR = "failed to get manifest: the planned image failure"
REGIONS = ("ams", "iad", "sjc", "syd")


def repair(document: dict[str, Any]) -> None:
    """Add what Fly.io documents, and what the conversion of its schema lost."""
    paths = document["paths"]
    paths["/tokens/current"] = paths.pop("/v1/tokens/current")
    paths["/apps"]["post"]["responses"]["201"] = {}
    force = {"name": "force", "in": "query", "schema": {"type": "boolean"}}
    paths["/apps/{app_name}"]["delete"]["parameters"].append(force)


@dataclass
class FlyApp:
    name: str
    organization: str  # its raw slug
    network: str = "default"
    container: Container | None = None
    addresses: list[dict[str, Any]] = field(default_factory=list)
    secrets: list[dict[str, str]] = field(default_factory=lambda: [{}])  # by version
    machines: list[dict[str, Any]] = field(default_factory=list)
    unknown_for: int = 0  # the number of requests that do not find the app yet


class FlyDouble(Double):
    """`token` is a personal token of the older kind. `add_token` issues macaroons, which cannot create tokens."""

    provider = "fly"
    graphql_file = "fly/fly-graphql-schema.graphql"
    prefix = "/v1"
    variables: ClassVar[dict[str, str]] = {"FREECLOUD_FLY_GRAPHQL_API": ""}

    def __init__(self, cloud: Cloud) -> None:
        super().__init__(cloud)
        self.organizations = [
            {"id": "org-first", "slug": "personal", "rawSlug": "owner-123", "name": "Owner", "type": "PERSONAL"}
        ]
        self.issued: dict[str, dict[str, Any]] = {}  # the macaroons, by their header
        self.apps: dict[str, FlyApp] = {}
        self.taken_names: set[str] = set()  # the apps of other accounts
        self.full_regions: set[str] = set()
        self.has_card = True
        self._root = resolvers(self, self._authenticate)

    @property
    def container(self) -> Container:
        """Return the container of the only app."""
        (container,) = [app.container for app in self.apps.values() if app.container]
        return container

    def load_schema(self) -> OpenApi | None:
        return openapi("fly/fly-machines-openapi-2026-converted.json", repair)

    def error_body(self, status: int, message: str) -> Any:
        return {"error": message}

    def is_valid(self, token: str) -> bool:
        return super().is_valid(token.partition(",")[0])

    def resources(self) -> list[str]:
        addresses = [f"an address of {app.name}" for app in self.apps.values() for _ in app.addresses]
        machines = [f"a machine of {app.name}" for app in self.apps.values() for _ in app.machines]
        return sorted([*self.apps, *addresses, *machines])

    def add_strangers(self, name: str, count: int) -> None:
        for number in range(count):
            self.apps = {f"{name}-{number}": FlyApp(f"{name}-{number}", "owner-123"), **self.apps}
            other = {"id": f"org-{number}", "slug": f"team-{number}", "rawSlug": f"team-{number}", "type": "SHARED"}
            self.organizations.insert(0, other | {"name": f"Team {number}"})

    def add_token(self, name: str, organization: str = "org-first", profile: str = "deploy_organization") -> str:
        """Issue a macaroon. With the profile "deploy" it cannot create apps."""
        header = f"FlyV1 fm2_{secrets.token_urlsafe(48)}"
        self.tokens.add(header)
        self.issued[header] = {"id": secrets.token_hex(12), "name": name, "owner": organization, "profile": profile}
        return header

    def add_event(self, machine: dict[str, Any], kind: str, **exit_event: Any) -> None:
        at_ms = max([int(time.time() * 1000), *(event["timestamp"] + 1 for event in machine["events"])])
        request = {"exit_event": exit_event} if exit_event else {}
        machine["events"].insert(0, {"type": kind, "timestamp": at_ms, "request": request})

    @route("POST", "/graphql", public=True, in_schema=False)
    def graphql(self, request: Request) -> Any:
        return self.execute(request, self._root)

    def on_viewer(self, request: Request, _: Any) -> Any:
        if macaroon := self._macaroon(request):
            return {"__typename": "Macaroon", "email": f"{macaroon['id']}@tokens.fly.io"}
        return {"__typename": "User", "email": "owner@example.com"}

    def on_organizations(self, request: Request, arguments: Any) -> Any:
        return page_of(self._reached(request), self.page_size, **arguments)

    def on_organization(self, request: Request, arguments: Any) -> Any:
        found = [each for each in self._reached(request) if arguments["slug"] in (each["slug"], each["rawSlug"])]
        if not found:
            raise GraphQLError("Could not find Organization", extensions={"code": "NOT_FOUND"})
        tokens = [
            token | {"revokedAt": None if header in self.tokens else "2026-01-01T00:00:00Z"}
            for header, token in self.issued.items()
            if token["owner"] == found[0]["id"]
        ]
        return found[0] | {"limitedAccessTokens": lambda info, **paging: page_of(tokens, self.page_size, **paging)}

    def on_app(self, request: Request, arguments: Any) -> Any:
        return {"hostname": self._app(request, arguments["name"]).container.host}

    def on_create_limited_access_token(self, request: Request, arguments: Any) -> Any:
        given = arguments["input"]
        if self._macaroon(request) or given["organizationId"] not in [each["id"] for each in self.organizations]:
            message = "Not authorized to access this createlimitedaccesstoken"
            raise GraphQLError(message, extensions={"code": "UNAUTHORIZED"})
        header = self.add_token(given["name"], given["organizationId"], given["profile"])
        return {"limitedAccessToken": self.issued[header] | {"tokenHeader": header}}

    def on_delete_limited_access_token(self, request: Request, arguments: Any) -> Any:
        found = {header for header, token in self.issued.items() if token["id"] == arguments["input"]["id"]}
        if not found & self.tokens:
            raise GraphQLError("Could not find LimitedAccessToken", extensions={"code": "NOT_FOUND"})
        self.tokens -= found
        return {}

    @route("GET", "/api/v1/apps/{app_name}/logs", in_schema=False)
    def logs(self, request: Request, name: str) -> Any:
        lines = [(datetime.fromtimestamp(at, UTC), text) for at, text in self._app(request, name).container.logs]
        entries = [{"timestamp": f"{at:%Y-%m-%dT%H:%M:%S.%f}000Z", "message": text} for at, text in lines[-100:]]
        return {"data": [{"attributes": entry} for entry in entries], "meta": {"next_token": str(time.time_ns())}}

    @route("GET", "/tokens/current")
    def current_token(self, request: Request) -> Any:
        macaroon = self._macaroon(request)
        return {"tokens": [{"token_id": macaroon["id"]}] if macaroon else []}

    @route("GET", "/platform/regions")
    def regions(self, request: Request) -> Any:
        return {"regions": [{"code": "mad", "deprecated": True}, *({"code": code} for code in REGIONS)]}

    @route("GET", "/apps")
    def list_apps(self, request: Request) -> Any:
        slug = self._organization(request, request.query["org_slug"])
        apps = [{"name": app.name} for app in self.apps.values() if app.organization == slug]
        return {"apps": apps, "total_apps": len(apps)}

    @route("POST", "/apps")
    def create_app(self, request: Request) -> Any:
        name, slug = request.json["name"], self._organization(request, request.json["org_slug"])
        if self._macaroon(request).get("profile") == "deploy":
            raise Refusal(403, "unauthorized")
        if not self.has_card:
            raise Refusal(422, "We need your payment information to continue! Add a credit card or buy credit.")
        if name in self.apps or name in self.taken_names:
            raise Refusal(422, body={"error": "Validation failed: Name has already been taken", "status": "name_taken"})
        if len(name) > 63:
            raise Refusal(422, "Validation failed: Name must be under 63 chars")
        network = request.json.get("network", "default")
        self.apps[name] = FlyApp(name, slug, network, self.cloud.containers.add(name), unknown_for=1)
        return Response(201, {"id": secrets.token_hex(8)})

    @route("GET", "/apps/{app_name}")
    def show_app(self, request: Request, name: str) -> Any:
        app = self._app(request, name)
        if app.unknown_for:
            app.unknown_for -= 1
            raise Refusal(404, "App not found")
        return {"name": name, "network": app.network}

    @route("DELETE", "/apps/{app_name}")
    def delete_app(self, request: Request, name: str) -> Any:
        app = self._app(request, name)
        if app.machines and request.query.get("force") != "true":
            raise Refusal(412, "the app has running machines")
        if app.container:
            app.container.close()
        del self.apps[name]
        return Response(202)

    @route("GET", "/apps/{app_name}/ip_assignments")
    def list_addresses(self, request: Request, name: str) -> Any:
        return {"ips": self._app(request, name).addresses}

    @route("POST", "/apps/{app_name}/ip_assignments")
    def add_address(self, request: Request, name: str) -> Any:
        app, kind = self._app(request, name), request.json["type"]
        address = {"shared_v4": "192.0.2.80", "v4": "192.0.2.81", "v6": f"2001:db8::{len(app.addresses) + 1}"}[kind]
        app.addresses.append({"ip": address, "shared": kind == "shared_v4"})
        return app.addresses[-1]

    @route("POST", "/apps/{app_name}/secrets")
    def set_secrets(self, request: Request, name: str) -> Any:
        app = self._app(request, name)
        app.secrets.append(app.secrets[-1] | request.json["values"])
        return {"secrets": [{"name": key} for key in request.json["values"]], "version": len(app.secrets) - 1}

    @route("GET", "/apps/{app_name}/machines")
    def list_machines(self, request: Request, name: str) -> Any:
        app = self._app(request, name)
        for machine in app.machines:
            if machine["state"] == "created" and app.container.state == "live":
                machine |= {"state": "started", "checks": [{"name": "servicecheck-00-http-8080", "status": "passing"}]}
            elif machine["state"] == "created" and app.container.state == "failed":
                machine["state"] = "stopped"
                self.add_event(machine, "exit", exit_code=1)
        return app.machines

    @route("POST", "/apps/{app_name}/machines")
    def create_machine(self, request: Request, name: str) -> Any:
        app, region = self._app(request, name), request.json.get("region", REGIONS[0])
        if region in self.full_regions:
            raise Refusal(422, body={"error": f"no capacity available in {region}", "status": "insufficient_capacity"})
        machine = {"id": secrets.token_hex(7), "region": region, "created_at": datetime.now(UTC).isoformat()}
        app.machines.append(self._launch(app, machine | {"events": []}, request.json))
        return app.machines[-1]

    @route("POST", "/apps/{app_name}/machines/{machine_id}")
    def update_machine(self, request: Request, name: str, machine_id: str) -> Any:
        app = self._app(request, name)
        machine = self._machine(app, machine_id)
        if machine["state"] in ("created", "failed"):
            raise Refusal(412, f"failed_precondition: unable to update machine in state {machine['state']}")
        return self._launch(app, machine, request.json)

    @route("DELETE", "/apps/{app_name}/machines/{machine_id}")
    def delete_machine(self, request: Request, name: str, machine_id: str) -> Any:
        app = self._app(request, name)
        machine = self._machine(app, machine_id)
        if machine["state"] != "stopped" and request.query.get("force") != "true":
            raise Refusal(412, "failed_precondition: unable to destroy machine, not currently stopped")
        app.machines.remove(machine)
        if not app.machines:
            app.container.sleep()
        return Response(200)

    def _launch(self, app: FlyApp, machine: dict[str, Any], body: Any) -> dict[str, Any]:
        """Start a machine. Without `min_secrets_version` its host has not seen the app's secrets yet."""
        if self.fail_builds:
            raise Refusal(400, PULL_ERROR)
        config = body["config"]
        machine |= {"config": config, "state": "created", "checks": [], "instance_id": secrets.token_hex(13)}
        self.add_event(machine, "launch")
        own = {"FLY_APP_NAME": app.name, "FLY_MACHINE_ID": machine["id"], "FLY_REGION": machine["region"]}
        variables = own | config.get("env", {}) | app.secrets[body.get("min_secrets_version", 0)]
        (service,) = config["services"]
        assert {"port": 443, "handlers": ["tls", "http"]} in service["ports"] and app.addresses, "it has no HTTPS"
        app.container.sleep()  # unlike other providers, Fly.io stops the old process first
        app.container.deploy(variables, service["internal_port"])
        return machine

    def _authenticate(self, request: Request, name: str) -> None:
        if not self.is_valid(request.token):
            raise GraphQLError("You must be authenticated to view this.", extensions={"code": "UNAUTHORIZED"})

    def _macaroon(self, request: Request) -> dict[str, Any]:
        return self.issued.get(request.token.partition(",")[0], {})

    def _reached(self, request: Request) -> list[dict[str, str]]:
        return [each for each in self.organizations if self._macaroon(request).get("owner") in (None, each["id"])]

    def _organization(self, request: Request, slug: str) -> str:
        for each in self._reached(request):
            if slug in (each["slug"], each["rawSlug"]):
                return each["rawSlug"]
        raise Refusal(403, "unauthorized")

    def _app(self, request: Request, name: str) -> FlyApp:
        if name not in self.apps:
            raise Refusal(403, "unauthorized") if name in self.taken_names else Refusal(404, "Could not find App")
        self._organization(request, self.apps[name].organization)
        return self.apps[name]

    def _machine(self, app: FlyApp, machine_id: str) -> dict[str, Any]:
        for machine in app.machines:
            if machine["id"] == machine_id:
                return machine
        raise Refusal(404, "machine not found")
