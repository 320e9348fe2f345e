"""The parts of Starlette that the API is made of; nobody else imports it.

Below Python 3.13 it imports all of asyncio for one function that `inspect` has as well: 1.5 MB for nothing in a daemon
that runs on trio. And it imports `http.client`, with a parser of e-mail, for the words of an error that is never raised
here. So each has a stand-in meanwhile, which fetches the real one for whoever wants more of it.
"""

from __future__ import annotations

import http
import importlib
import inspect
import sys
from types import ModuleType
from typing import Any


class _StandIn(ModuleType):
    iscoroutinefunction = staticmethod(inspect.iscoroutinefunction)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):
            raise AttributeError(name)
        self.leave()
        return getattr(importlib.import_module(self.__name__), name)

    def leave(self) -> None:
        """From now on it is the real one that is imported."""
        if sys.modules.get(self.__name__) is self:
            del sys.modules[self.__name__]


_asyncio = _StandIn("asyncio")
sys.modules.setdefault("asyncio", _asyncio)
_http_client = _StandIn("http.client")
sys.modules.setdefault("http.client", _http_client)
vars(http).setdefault("client", _http_client)  # where Starlette will look; to import the real one puts that there

from starlette.requests import Request  # noqa: E402
from starlette.responses import Response  # noqa: E402
from starlette.routing import Match, Route  # noqa: E402
from starlette.types import Receive, Scope, Send  # noqa: E402

_asyncio.leave()
_http_client.leave()

__all__ = ["Match", "Receive", "Request", "Response", "Route", "Scope", "Send"]
