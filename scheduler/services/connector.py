"""Opens a TCP connection to a healthy replica of an app, on this node or through a tunnel."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, nullcontext
from pathlib import Path

import trio

from mesh.errors import ExhaustedError, FreecloudError, MissingError, UnavailableError
from mesh.http.streams import ByteStream
from scheduler.ingress.context import WAKE_HOLD_S
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.routes import AppRoute, Endpoint, Target
from scheduler.services.tunnels import ServiceTunnels

CONNECT_S = 5.0
"""The time to find a replica that accepts, including the wait for one that is starting."""

TRY_S = 2.0
"""The part of that time for one replica, so that a silent node does not use all of it."""

WAITING_MAX = 1000
"""Connections that wait for a replica to start, for all apps together."""

CHECK_EVERY_S = 0.1

PROBE_S = 0.7
"""The time to find out whether a starting container listens. A shim waits one second for its answer."""


class ServiceConnector:
    """Connects to apps by name and port. The caller decides who may do so.

    Args:
        ingress: Has the current routes and the load meters, and wakes apps and nodes.
    """

    def __init__(self, ingress: Ingress, tunnels: ServiceTunnels, rng: random.Random) -> None:
        self._ingress = ingress
        self._tunnels = tunnels
        self._rng = rng
        self._waiting = 0
        self._waking: set[str] = set()
        self._early: set[tuple[Target, int]] = set()  # starting containers, each with a port on which it listens

    async def probe(self, app: str, port: int) -> None:
        """Let connections reach a starting container that listens on this port, if the app has no healthy replica.

        Containers often need each other, or their own name, to become healthy.
        """
        endpoint = self._endpoint(app, port)
        route, endpoints = endpoint.route, self._ingress.routes.endpoints
        if not endpoint.is_container or route.ready or route.suspected or self._listening(route, port):
            return
        starting = {target for each in endpoints.values() for target in each.route.starting}
        self._early = {each for each in self._early if each[0] in starting}
        deadline = trio.current_time() + PROBE_S
        for target in route.starting:
            try:
                stream = await self._tunnels.open(target, container_port=port, deadline=deadline)
            except FreecloudError:  # it does not listen yet, which `check` reports
                continue
            self._early.add((target, port))
            await stream.aclose()
            return

    def _listening(self, route: AppRoute, port: int) -> list[Target]:
        return [target for target in route.starting if (target, port) in self._early]

    def check(self, app: str, port: int) -> Endpoint:
        """Check in the route table that a connection can succeed, now or once a replica has started.

        Raises:
            MissingError: The app does not exist, or has no such port.
            UnavailableError: It has no healthy replica, and none is about to start.
        """
        endpoint = self._endpoint(app, port)
        route = endpoint.route
        # Entrypoints wait for a container by connecting to it, so a connection must fail until it listens.
        is_coming = self._listening(route, port) if endpoint.is_container else route.coming
        if not (route.ready or route.suspected or is_coming or _can_wake(route)):
            raise _no_replica(app)
        return endpoint

    def direct_port(self, endpoint: Endpoint) -> int | None:
        """Return the loopback port of a healthy local replica, unless the app's connections must be counted."""
        if endpoint.is_metered:
            return None
        ports = [port for target in endpoint.route.ready if (port := self._tunnels.local_port(target))]
        return self._rng.choice(ports) if ports else None

    def local_containers(self, app: str) -> list[Path]:
        """Return the run folders of the app's healthy containers on this node."""
        endpoint = self._ingress.routes.endpoints.get(app)
        targets = () if endpoint is None else (*endpoint.route.ready, *endpoint.route.suspected)
        return [folder for target in targets if (folder := self._tunnels.run_folder(target))]

    @asynccontextmanager
    async def connect(self, app: str, port: int, client: str = "") -> AsyncIterator[ByteStream]:
        """Connect to a replica, preferably a local one, and close the stream at the end. Wakes an app that is at zero.

        Args:
            client: The address that a container is to see.

        Raises:
            FreecloudError: As `check` does, or no replica accepted. Nothing was sent.
        """
        endpoint = self.check(app, port)
        with self._metered(app, endpoint.is_service) if endpoint.is_metered else nullcontext():
            stream = await self._open(app, port, client)
            try:
                yield stream
            finally:
                await stream.aclose()

    def _endpoint(self, app: str, port: int) -> Endpoint:
        routes = self._ingress.routes
        endpoint = routes.endpoints.get(app)
        if endpoint is None and app in routes.apps:
            hint = "give it `kind: service` and a `port`"
            raise MissingError(f"app {app} is a worker and has no port", hint=hint, code="app.no-port")
        if endpoint is None:
            raise MissingError(f"app {app} not found", hint="run `freecloud apps list` to see all apps")
        if port not in endpoint.ports and not (endpoint.is_container and 0 < port < 65536):
            right = endpoint.ports[0]
            hint = f"connect to port {right}, or set `port: {port}` in its app.yaml"
            raise MissingError(
                f"app {app} has no port {port}", why=f"its port is {right}", hint=hint, code="app.no-port"
            )
        return endpoint

    async def _open(self, app: str, port: int, client: str) -> ByteStream:
        began = trio.current_time()
        deadline = began + CONNECT_S
        tried: set[Target] = set()
        failure: FreecloudError | None = None
        while trio.current_time() < deadline:
            endpoint = self._endpoint(app, port)
            route = endpoint.route
            if (target := self._choose(endpoint, port, tried)) is not None:
                tried.add(target)
                try:
                    inner, until = port if endpoint.is_container else 0, trio.current_time() + TRY_S
                    return await self._tunnels.open(target, container_port=inner, client=client, deadline=until)
                except FreecloudError as error:
                    failure = error
                    self._early.discard((target, port))
                    continue
            if _can_wake(route):
                deadline = began + WAKE_HOLD_S
            elif not route.coming:
                break
            failure = await self._wait(route) or failure
        if failure is None or isinstance(failure, ExhaustedError):
            raise failure or _no_replica(app)
        what = f"no replica of {app} could be reached"
        raise UnavailableError(what, why=str(failure), hint=_why_hint(app), code="app.no-replica") from failure

    def _choose(self, endpoint: Endpoint, port: int, tried: set[Target]) -> Target | None:
        route = endpoint.route
        local = [target for target in route.ready if self._tunnels.is_local(target)]
        # An app that scales by its connections needs them on all of its replicas.
        spreads = endpoint.is_metered and endpoint.is_service
        for targets in (() if spreads else local, route.ready, route.suspected, self._listening(route, port)):
            if untried := [target for target in targets if target not in tried]:
                return self._rng.choice(untried)
        return None

    async def _wait(self, route: AppRoute) -> FreecloudError | None:
        """Wake the app or its node, and wait a moment. Return the error of a failed attempt to wake."""
        if self._waiting >= WAITING_MAX:
            what, why = f"too many connections are waiting for {route.name} to start", f"the limit is {WAITING_MAX}"
            raise ExhaustedError(what, why=why, code="limit.service-connections")
        self._waiting += 1
        try:
            failure = await self._wake(route)
            await trio.sleep(CHECK_EVERY_S)
            return failure
        finally:
            self._waiting -= 1

    async def _wake(self, route: AppRoute) -> FreecloudError | None:
        wake_node, wake_app = self._ingress.context.wake, self._ingress.wake_app
        if wake_node is not None:
            any(wake_node(node, route.name) for node in route.sleeping)
        if not route.is_at_zero or wake_app is None or route.name in self._waking:
            return None
        self._waking.add(route.name)
        try:
            await wake_app(route.name)
        except FreecloudError as error:
            return error
        finally:
            self._waking.discard(route.name)
        return None

    @contextmanager
    def _metered(self, app: str, is_service: bool) -> Iterator[None]:
        """Count a service's connection as a request in flight. One to a web app only keeps it from scaling to zero."""
        meter = self._ingress.demands.meters[app]
        meter.begin(trio.current_time())
        if not is_service:
            meter.add_waiting(trio.current_time(), -1)
        try:
            yield
        finally:
            if is_service:
                meter.add_waiting(trio.current_time(), -1)
            meter.close()


def _can_wake(route: AppRoute) -> bool:
    """Return whether a replica may become ready because of a connection, which can take long."""
    return bool(route.sleeping) or (route.scaling is not None and not route.ready and not route.is_failing)


def _no_replica(app: str) -> UnavailableError:
    return UnavailableError(f"{app} has no healthy replica", hint=_why_hint(app), code="app.no-replica")


def _why_hint(app: str) -> str:
    return f"run `freecloud apps why {app}` for details"
