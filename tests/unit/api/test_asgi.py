"""Starlette without what a daemon on trio has no use for."""

from __future__ import annotations

import subprocess
import sys

import pytest


def told_by(script: str) -> str:
    """What a fresh interpreter prints."""
    return subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout.strip()


@pytest.mark.skipif(sys.version_info >= (3, 13), reason="Starlette does so by itself from Python 3.13 on")
def test_a_daemon_does_without_asyncio() -> None:
    assert told_by("import sys, daemon.node, daemon.app_wiring; print('asyncio' in sys.modules)") == "False"


def test_whoever_asks_for_asyncio_gets_the_real_one() -> None:
    assert told_by("import daemon.api.asgi, asyncio; print(asyncio.run(asyncio.sleep(0, 'slept')))") == "slept"
    asked_meanwhile = """
import sys
from daemon.api import asgi
stand_in = sys.modules["asyncio"] = asgi._StandIn("asyncio")
import asyncio
from asyncio import iscoroutinefunction, run
assert asyncio is stand_in
print(run(asyncio.sleep(0, "slept")), sys.modules["asyncio"] is stand_in)
"""
    assert told_by(asked_meanwhile) == "slept False"


@pytest.mark.parametrize("modules", ["daemon.api.asgi", "http.client, daemon.api.asgi", "daemon.api.asgi, http.client"])
def test_whoever_asks_for_the_http_client_gets_the_real_one(modules: str) -> None:
    script = f"import {modules}, http, starlette.exceptions as s; print(s.HTTPException(404), type(http.client))"
    assert told_by(script) == "404: Not Found <class 'module'>"
