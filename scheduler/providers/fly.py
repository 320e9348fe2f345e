"""Runs nodes at Fly.io: one app with one machine for each node."""

from __future__ import annotations

import hashlib
import ipaddress
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

from mesh.dataclass import dataclass
from mesh.errors import ConflictError, MissingError, RefusedError, UsageError
from scheduler.providers import api
from scheduler.providers.adapter import NODE_PORT, Deployment, LogLine, NodeHost, Service, ServiceSpec
from scheduler.providers.api import FIRST_PAUSE_S, segment
from scheduler.providers.fly_account import FlyAccount
from scheduler.providers.sources import FLY_STEPS


@dataclass(frozen=True, slots=True)
class Size:
    cpus: int
    memory_mb: int
    dollars: int  # a month, rounded up


SIZES = {"shared-cpu-1x": Size(1, 512, 4), "shared-cpu-2x": Size(2, 1024, 8), "shared-cpu-4x": Size(4, 2048, 16)}
DEFAULT_SIZE = "shared-cpu-1x"  # with its usual 256 MB, the daemon would leave no room for an app

NAME_SUFFIXES = 3
NEW_APP_CHECKS = 6
CRASHES_MAX = 3
MARK = {"freecloud": "node"}
PROXY_RANGES = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")  # where a hosted node expects its edge
HOSTNAME = "query Hostname($name: String!) { app(name: $name) { hostname } }"

HTTP_SERVICE = {
    "protocol": "tcp",
    "internal_port": NODE_PORT,
    "autostop": "off",
    "autostart": True,
    "ports": [{"port": 443, "handlers": ["tls", "http"]}, {"port": 80, "handlers": ["http"], "force_https": True}],
    # Each link is a long connection, and the default limit is 25 of them.
    "concurrency": {"type": "connections", "soft_limit": 800, "hard_limit": 1000},
    "checks": [
        {
            "type": "http",
            "method": "GET",
            "path": "/.freecloud/health",
            "interval": "15s",
            "timeout": "5s",
            "grace_period": "30s",
        }
    ],
}


class Fly(FlyAccount, NodeHost):
    """The adapter that runs nodes at Fly.io. A service's id is the name of its Fly.io app."""

    poll_s_max = 5.0

    def check(self, spec: ServiceSpec) -> str:
        size, organization = _size_of(spec), self._organization()
        if spec.region:
            action = "list the regions"
            reply = self._machines.request("GET", "/platform/regions", action)
            with self._machines.reading(action):
                listed = reply.data.get("regions") or reply.data["Regions"]
                regions = sorted(self._machines.clean(each["code"]) for each in listed if not each.get("deprecated"))
            if spec.region not in regions:
                hint = f"choose one of {', '.join(regions)}"
                raise UsageError(f"Fly.io has no region {spec.region[:40]!r}", hint=hint)
        return (
            f"Fly.io has no free plan: a {spec.plan or DEFAULT_SIZE} machine with {size.memory_mb} MB costs the "
            f"organization {self._machines.clean(organization.name)} about ${size.dollars} a month, plus traffic."
        )

    def find(self, name: str) -> Service | None:
        apps = self._apps("find the app", name)
        return Service(apps[0], name, self._url(apps[0])) if apps else None

    def create(self, spec: ServiceSpec) -> Service:
        size = _size_of(spec)
        app = next(iter(self._apps("create the app", spec.name)), None) or self._create_app(spec.name)
        addresses = self._ensure_addresses(app)
        version = self._set_secrets(app, spec.variables)
        config = {
            "image": spec.image,
            # Fly.io's proxy appends the app's own address to X-Forwarded-For, after the visitor's.
            "env": {"FREECLOUD_TRUSTED_PROXIES": ",".join((*PROXY_RANGES, *addresses))},
            "guest": {"cpu_kind": "shared", "cpus": size.cpus, "memory_mb": size.memory_mb},
            "restart": {"policy": "always"},
            "stop_config": {"signal": "SIGTERM", "timeout": "30s"},
            "services": [HTTP_SERVICE],
            "metadata": MARK,
        }
        self._run_machine("create the machine", app, config, spec.region, version)
        return Service(app, spec.name, self._url(app))

    def deployment(self, service: Service) -> Deployment:
        action = "read the machine"
        with self._machines.reading(action):
            machines = self._own_machines(action, service.id)
            return _deployment_of(machines[-1]) if machines else Deployment("none")

    def set_env(self, service: Service, variables: Mapping[str, str]) -> None:
        action = "restart the machine"
        with self._machines.reading(action):
            machines = self._own_machines(action, service.id)
            if not machines:
                hint = "remove the node and add it again"
                raise MissingError(f"the Fly.io app {service.id} has no machine", hint=hint, code="provider.not-found")
            config, region = machines[-1]["config"], machines[-1]["region"]
        self._run_machine(action, service.id, config, region, self._set_secrets(service.id, variables))

    def logs(self, service: Service, since_ms: int, *, build: bool = False) -> Sequence[LogLine]:
        if build:  # Fly.io runs the image as it is
            return []
        # Without a cursor this returns the newest 100 lines. With one, it would return the oldest after it.
        action = "read the logs"
        reply = self._accounts.request("GET", f"/api/v1{_path(service.id)}/logs", action)
        with self._accounts.reading(action):
            lines = [
                LogLine(round(datetime.fromisoformat(line["timestamp"]).timestamp() * 1000), str(line["message"]))
                for line in (entry["attributes"] for entry in reply.data["data"] or ())
            ]
        return sorted((line for line in lines if line.at_ms >= since_ms), key=lambda line: line.at_ms)[-100:]

    def delete(self, name: str, service_id: str = "") -> bool:
        action = "delete the app"
        apps = self._apps(action, name)
        if service_id and service_id not in apps:  # an app keeps its name, but can change its organization
            reply = self._machines.request("GET", _path(service_id), action, accept=(401, 403, 404))
            apps += [service_id] if reply.status == 200 else []
        for app in apps:
            self._machines.request("DELETE", _path(app), action, query={"force": "true"}, accept=(404,))
        return bool(apps)

    def _app_names(self, name: str) -> list[str]:
        """Return the names to try in order. App names are global, so a stranger may have the first."""
        digests = (hashlib.sha256(f"{self._organization().id} {name} {n}".encode()) for n in range(NAME_SUFFIXES))
        return [name, *(f"{name}-{digest.hexdigest()[:8]}" for digest in digests)]

    def _apps(self, action: str, name: str) -> list[str]:
        """Return the organization's apps for a service name."""
        reply = self._machines.request("GET", "/apps", action, query={"org_slug": self._organization().raw_slug})
        with self._machines.reading(action):
            existing = {app["name"] for app in reply.data["apps"] or ()}
        return [app for app in self._app_names(name) if app in existing]

    def _create_app(self, name: str) -> str:
        action = "create the app"
        for app in self._app_names(name):
            # On a network of its own, the node and its apps cannot reach the organization's other apps.
            body = {"name": app, "org_slug": self._organization().raw_slug, "network": app}
            try:
                self._machines.request("POST", "/apps", action, body=body)
            except ConflictError:
                if app in self._apps(action, name):  # an earlier request of ours arrived late
                    return app
                continue
            except RefusedError as error:
                if error.stable_code == "provider.forbidden":
                    error.hint = "an app's deploy token cannot create apps; use one from `fly tokens create org`"
                raise
            self._wait_for_app(action, app)
            return app
        why = f"other accounts have the name {name} and its alternatives"
        raise ConflictError(
            f"cannot {action} at Fly.io", why=why, hint="choose another --name", code="provider.conflict"
        )

    def _wait_for_app(self, action: str, app: str) -> None:
        """Wait until the Machines API knows a new app. Until then it answers 404 or 401."""
        for attempt in range(1, NEW_APP_CHECKS + 1):
            accept = (401, 404) if attempt < NEW_APP_CHECKS else ()
            if self._machines.request("GET", _path(app), action, accept=accept).status < 300:
                return
            api.pause(FIRST_PAUSE_S * 2 ** (attempt - 1))

    def _ensure_addresses(self, app: str) -> list[str]:
        """Give the app the two public addresses that are free of charge, and return all of its addresses."""
        action, path = "give the app an address", f"{_path(app)}/ip_assignments"
        with self._machines.reading(action):
            listed = [each["ip"] for each in self._machines.request("GET", path, action).data["ips"] or ()]
            addresses = [address for address in listed if not address.startswith("fdaa:")]
            for kind, separator in (("shared_v4", "."), ("v6", ":")):
                if not any(separator in address for address in addresses):
                    addresses.append(self._machines.request("POST", path, action, body={"type": kind}).data["ip"])
            return [str(ipaddress.ip_address(address)) for address in addresses]

    def _set_secrets(self, app: str, variables: Mapping[str, str]) -> int:
        """Store variables as the app's secrets, and return the version that has them."""
        action, body = "set the app's secrets", {"values": dict(variables)}
        self._machines.hide(*variables.values())
        reply = self._machines.request("POST", f"{_path(app)}/secrets", action, body=body, repeatable=True)
        with self._machines.reading(action):
            return int(reply.data["version"] if "version" in reply.data else reply.data["Version"])

    def _own_machines(self, action: str, app: str) -> list[Any]:
        """Return the machines that we created in an app, oldest first."""
        machines = [
            machine
            for machine in self._machines.request("GET", f"{_path(app)}/machines", action).data or ()
            if machine["state"] not in ("destroying", "destroyed")
            and MARK.items() <= ((machine.get("config") or {}).get("metadata") or {}).items()
        ]
        return sorted(machines, key=lambda machine: machine["created_at"])

    def _run_machine(self, action: str, app: str, config: Mapping[str, Any], region: str, secrets_version: int) -> None:
        """Leave the app with one machine, started anew with this configuration."""
        path, body = f"{_path(app)}/machines", {"config": config, "min_secrets_version": secrets_version}
        with self._machines.reading(action):
            machines = self._own_machines(action, app)
            # A machine cannot change its region, and takes no update while it starts or after it failed.
            usable = [each for each in machines if each["state"] == "started" and region in ("", each["region"])]
            kept = usable[-1]["id"] if usable else ""
            replaced = [f"{path}/{segment(each['id'])}" for each in machines if each["id"] != kept]
        if kept:
            self._machines.request("POST", f"{path}/{segment(kept)}", action, body=body)
        else:
            self._machines.request("POST", path, action, body={**body, "region": region} if region else body)
        for machine in replaced:  # last, so that a full region or a missing image leaves the old machine
            self._machines.request("DELETE", machine, "delete the old machine", query={"force": "true"}, accept=(404,))

    def _url(self, app: str) -> str:
        action = "read the app's hostname"
        with self._accounts.reading(action):
            return "https://" + (self._graphql(action, HOSTNAME, name=app)["app"]["hostname"] or f"{app}.fly.dev")


ADAPTER = Fly


def _path(app: str) -> str:
    return f"/apps/{segment(app)}"


def _size_of(spec: ServiceSpec) -> Size:
    """Check that Fly.io can run a service, and return its machine's size."""
    if not spec.image:
        raise UsageError("Fly.io needs an image, and cannot build a repository", hint=FLY_STEPS)
    if (size := SIZES.get(spec.plan or DEFAULT_SIZE)) is None:
        raise UsageError(f"Fly.io has no plan {spec.plan[:40]!r}", hint=f"choose one of {', '.join(SIZES)}")
    return size


def _deployment_of(machine: Any) -> Deployment:
    state, checks = machine["state"], machine.get("checks") or ()
    if state == "started" and all(check["status"] == "passing" for check in checks):
        return Deployment("live", state)
    if state in ("failed", "launch_failed"):
        return Deployment("failed", "the machine did not start")
    exits = _exits_since_launch(machine)
    crashes = [each for each in exits if not each.get("requested_stop")]
    if len(crashes) >= CRASHES_MAX or (state == "stopped" and exits and not exits[0].get("requested_stop")):
        is_oom, code = crashes[0].get("oom_killed"), int(crashes[0].get("exit_code", 0))
        return Deployment("failed", "the machine ran out of memory" if is_oom else f"the node exited with code {code}")
    if state == "suspended" or (state == "stopped" and exits):
        return Deployment("suspended", state)
    return Deployment("starting", state)


def _exits_since_launch(machine: Any) -> list[Any]:
    """Return the exits of a machine's current configuration, newest first."""
    exits = []
    for event in sorted(machine.get("events") or (), key=lambda event: -event["timestamp"]):
        if event["type"] in ("launch", "update"):
            break
        if event["type"] == "exit":
            exits.append((event.get("request") or {}).get("exit_event") or {})
    return exits
