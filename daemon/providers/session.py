"""An authenticated API client for one hosting provider, with its workspace and whether its token is in the vault."""

from __future__ import annotations

from collections.abc import Callable

from mesh.dataclass import dataclass
from scheduler.providers.adapter import Adapter
from scheduler.providers.catalog import Provider


@dataclass(frozen=True, slots=True)
class Session:
    provider: Provider
    adapter: Adapter
    is_stored: bool  # False for a token that was given for one command and is not in the vault
    workspace: str = ""  # the id that the adapter was opened with; empty for the default workspace


Connect = Callable[[str], Session]
"""Opens a session with the named provider. In the CLI it may ask for a token or for the vault's passphrase."""

Progress = Callable[[str], None]
"""Gets one line for each step of a long operation."""
