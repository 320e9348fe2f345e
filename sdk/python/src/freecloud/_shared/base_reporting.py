# Generated from daemon/base/reporting.py by `make docs`. Do not edit.
"""The interface through which code that runs in both a command and a child process informs the user."""

from __future__ import annotations

from collections.abc import Callable

Warn = Callable[[str], None]
