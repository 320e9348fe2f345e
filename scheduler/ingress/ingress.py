"""The ingress of one node: its listener, the table of who serves what, and what all its requests share.

Whoever asks for an app asks any node; what becomes of one request is told in `serving`.
"""

from __future__ import annotations

import random
import ssl
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

import trio

from mesh.http.exchange import Exchange
from mesh.http.messages import HttpRefused, PeerGone
from mesh.http.server import HttpServer, HttpStatistics, Shed
from mesh.http.streams import BROKEN
from scheduler.ingress.accounts import Accounts, End, IngressStatistics, RequestRecord
from scheduler.ingress.balance import Balancer, RetryBudget, TargetStatistics
from scheduler.ingress.context import IngressConfig, IngressContext
from scheduler.ingress.hedging import Hedging
from scheduler.ingress.public_names import PublicNames
from scheduler.ingress.routes import RouteTable
from scheduler.ingress.serving import Serving
from scheduler.ingress.shortcut import Shortcut, Taken
from scheduler.ingress.uploads import Uploads
from scheduler.ingress.upstreams import UpstreamPool, Upstreams


class Ingress:
    """Serves every app of the mesh on this node's ingress port.

    Args:
        rng: For the balancer's draws.
        shed: Why no request is served now, if so.
        is_tight: Whether memory is, so that there is room for fewer connections.
    """

    def __init__(
        self,
        config: IngressConfig,
        upstreams: Upstreams,
        rng: random.Random,
        shed: Shed | None = None,
        is_tight: Callable[[], bool] | None = None,
    ) -> None:
        self.config = config
        self.pool = UpstreamPool(upstreams, config.relay, reactor=lambda: self._server.reactor)
        self.balancer = Balancer(rng, in_flight_max=config.in_flight_max)
        self.budget = RetryBudget(config.retries_percent / 100)
        self.hedging = Hedging(self.pool, self.balancer, config.relay)
        self.accounts = Accounts()
        self.uploads = Uploads(
            self.accounts.begun,
            config.in_flight_max,
            percent=config.uploads_percent,
            bytes_a_second=config.uploads_bytes_a_second,
        )
        self.context = IngressContext(config, self.pool, self.balancer, self.budget, self.hedging, self.uploads)
        self.context.names = PublicNames(suffixes=config.suffixes)
        self._shortcut = Shortcut(self.context.names, self.pool, self.balancer, self.budget, self.accounts)
        self._server = HttpServer(self.handle, config.http, shed=shed, is_tight=is_tight, shortcut=self._shortcut.take)

    def set_routes(self, routes: RouteTable) -> None:
        """Serve by this table from the next request on; what is being answered goes on as it is."""
        self._shortcut.routes = routes
        targets = routes.targets()
        self.balancer.keep_only(targets)
        self.pool.drop_others(targets)
        self.context.reroute(routes)

    def set_names(self, names: PublicNames) -> None:
        """Serve these names, besides those under the configured suffixes, from the next request on."""
        self.context.names = self._shortcut.names = replace(names, suffixes=(*self.config.suffixes, *names.suffixes))

    async def run(
        self,
        listeners: Sequence[trio.SocketListener],
        tls: Mapping[trio.SocketListener, ssl.SSLContext] | None = None,
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve until drained or cancelled. The listeners in `tls` are further ones, which speak HTTPS."""
        keeping = trio.CancelScope(shield=True)

        async def keep() -> None:
            with keeping:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self.pool.expire)
                    nursery.start_soon(self.hedging.run)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep)
            try:
                await self._server.run(listeners, tls, task_status=task_status)
            finally:
                keeping.cancel()  # after the last request has given back its connection

    async def drain(self, deadline: float) -> None:
        """Take no more connections, finish what is being answered."""
        await self._server.drain(deadline)

    async def handle(self, exchange: Exchange) -> None:
        """One request, to its account."""
        taken, exchange.underway = exchange.underway, None
        assert taken is None or isinstance(taken, Taken)
        if taken is None:
            self.accounts.begin()
        serving = Serving(self.context, exchange, taken)
        try:
            await serving.run()
        except HttpRefused:
            serving.end = End.REFUSED
            raise
        except (PeerGone, *BROKEN):
            serving.end = End.CLIENT_GONE
            raise
        except BaseException:
            serving.end = End.CUT
            raise
        finally:
            self.accounts.end(serving.record())

    def requests(self) -> tuple[RequestRecord, ...]:
        """The last requests, oldest first."""
        return self.accounts.recent()

    def statistics(self) -> IngressStatistics:
        return self.accounts.statistics()

    def reached(self) -> dict[str, int]:
        """How often each limit that is no error of its own has had an effect, by its setting."""
        return {**self.context.not_retried, "ingress_uploads_mib_a_second": self.uploads.paced}

    def http_statistics(self) -> HttpStatistics:
        return self._server.statistics()

    def target_statistics(self) -> tuple[TargetStatistics, ...]:
        return self.balancer.statistics()
