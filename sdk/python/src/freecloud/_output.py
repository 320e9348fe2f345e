"""Takes the place of the CLI's terminal in the modules that the SDK shares with it."""

from __future__ import annotations

import logging

_LOG = logging.getLogger("freecloud")


def warn(text: str) -> None:
    _LOG.warning("%s", text)
