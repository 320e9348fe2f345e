# Generated from daemon/documents/ingress.py by `make docs`. Do not edit.
"""Statistics of the requests that a node forwards to apps."""

from __future__ import annotations

from typing import TypedDict


class Exposure(TypedDict):
    """The apps that anyone can reach, because a node with an open ingress has no `expose` setting."""

    nodes: list[str]  # Names of those nodes
    apps: list[str]  # Names of the running apps that they serve at a URL or a published port
    warning: str  # The same as one sentence, with the remedy
