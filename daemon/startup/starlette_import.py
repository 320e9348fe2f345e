"""Imports Starlette without asyncio, which would add 1.5 MB to a trusted node that runs on trio.

Before Python 3.13, Starlette takes one function from asyncio, for which later versions use that of `inspect`.
"""

from __future__ import annotations

import importlib
import inspect
import sys
from contextlib import suppress
from types import ModuleType

_USER = "starlette._utils"


def import_starlette() -> None:
    """Import the module that would load asyncio. Call this before any other import of Starlette."""
    if "asyncio" in sys.modules or _USER in sys.modules:
        return
    substitute = sys.modules["asyncio"] = ModuleType("asyncio")
    vars(substitute)["iscoroutinefunction"] = inspect.iscoroutinefunction
    try:
        with suppress(ImportError, AttributeError):  # another version needs more, and later gets the real module
            importlib.import_module(_USER)
    finally:
        del sys.modules["asyncio"]
    if substitute in vars(sys.modules.get(_USER, sys)).values():  # likewise, for a version that keeps the module
        del sys.modules[_USER]
