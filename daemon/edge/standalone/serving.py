"""Holds visitors' requests while a standalone node without a link reads its orders and starts its apps."""

from __future__ import annotations

from scheduler.ingress.routes import Target
from scheduler.ingress.untrusted import HOLD_S, GatewayProxyRequest

START_HOLD_S = 90.0
"""A visitor's wait for a replica that is starting. On a tenth of a CPU that can take a minute."""


class StandaloneProxyRequest(GatewayProxyRequest):
    """Proxies one HTTP request on a standalone node."""

    async def run(self) -> None:
        context = self._context
        while self._taken is None and not context.routes.apps and not context.routes.fallback:
            if not await context.wait_rerouted(self._began + HOLD_S):
                await self._give_up()
                return
        await super().run()

    async def _find(self) -> Target | None:
        while self._is_starting() and await self._context.wait_rerouted(self._began + START_HOLD_S):
            self._allow_search()
        return await super()._find()

    def _is_starting(self) -> bool:
        routes = self._context.routes
        route = routes.apps.get(self._app)
        return route is not None and route.coming > 0 and not route.ready and not routes.fallback
