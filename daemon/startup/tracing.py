"""Enables tracing in the ingress, the API and the SQL process while a telemetry destination accepts traces."""

from __future__ import annotations

import random
from math import inf

from daemon.api.app import Api


async def follow_destinations(api: Api) -> None:
    """Switch tracing on and off as telemetry destinations change, until cancelled.

    The tracers are not imported until a destination accepts traces.
    """
    services = api.services
    exports, wait = services.exports, services.change_signal.reader()
    while True:
        while not exports.wants("traces"):
            await wait(inf)
        from daemon.api.tracing import ApiTracer
        from mesh.tracing.sampling import Sampler
        from scheduler.ingress.tracing import IngressTracer

        sampler = Sampler(random.Random())
        services.ingress.set_tracer(IngressTracer(sampler, exports.add_spans))
        services.database.set_tracing(exports.add_spans)
        api.tracer = ApiTracer(Sampler(random.Random()), exports.add_spans)
        try:
            while exports.wants("traces"):
                sampler.rate = exports.sample_rate
                await wait(inf)
        finally:
            services.ingress.set_tracer(None)
            services.database.set_tracing(None)
            api.tracer = None
