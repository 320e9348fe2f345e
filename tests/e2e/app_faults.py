"""Makes a daemon raise an exception in one kind of work, while a file of that name exists beside this one.

`task_faults.environment` installs it.
"""

import inspect
import sys
from importlib import import_module
from pathlib import Path


class InjectedFault(Exception):
    pass


def is_faulty(app):
    return app == "faulty"


FAULTS = {
    "build": ("scheduler.builds.builder", "Builder", "provide", lambda _, plan, *rest: is_faulty(plan.app)),
    "run": ("scheduler.agent.one_off", "OneOff", "_supervise", lambda self, *rest: is_faulty(self.record.app)),
    "ingress": ("scheduler.ingress.ingress", "Ingress", "handle", lambda _, exchange: exchange.request.path == b"/bug"),
    "api": ("daemon.api.app", "Api", "__call__", lambda _, scope, *rest: scope.get("path") == "/v1/secrets"),
    "planner": ("scheduler.planning.planner", "TermPlanner", "plan", lambda *all_of: True),
    "orders sent": ("daemon.edge.untrusted.order_sender", "OrderSender", "_encode", lambda _: True),
    "orders taken": ("daemon.edge.untrusted.held_orders", "HeldOrders", "accept", lambda *all_of: True),
}
"""By name: the method that fails, and for which arguments."""


def inject(name, module, owner, method, applies):
    kind = getattr(import_module(module), owner)
    real = getattr(kind, method)

    def check(arguments):
        if Path(__file__).with_name(name).exists() and applies(*arguments):
            raise InjectedFault

    def plain(*arguments, **options):
        check(arguments)
        return real(*arguments, **options)

    async def awaited(*arguments, **options):
        return await plain(*arguments, **options)

    setattr(kind, method, awaited if inspect.iscoroutinefunction(real) else plain)


if __name__ == "sitecustomize" and "daemon" in sys.orig_argv:
    for name, fault in FAULTS.items():
        inject(name, *fault)
