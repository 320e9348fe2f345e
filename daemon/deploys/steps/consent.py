"""Refuses a release that would leave an app's data behind, unless its caller has consented."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from daemon.deploys.caller import Caller
from daemon.deploys.components import AppComponents
from mesh.errors import RefusedError
from scheduler.detached_data import detached_data

if TYPE_CHECKING:
    from scheduler.manifest.drafts import Draft

DETACHES_DATA = "app.detaches-data"
"""The error's code. Its `why` lists the data, so that a client can ask the user and repeat the request."""


def require_consent(caller: Caller, detached: Sequence[str]) -> None:
    """Raise RefusedError if there is such data, and the request did not have `detach_data`."""
    if detached and not caller.may_detach_data:
        hint = "restore that setting, or consent with --detach-data (API: detach_data), which deletes nothing"
        raise RefusedError(
            "the release would leave data behind", why="; ".join(detached), hint=hint, code=DETACHES_DATA
        )


def check_data_kept(services: AppComponents, caller: Caller, draft: Draft) -> None:
    """Apply `require_consent` to the release of one app."""
    require_consent(caller, detached_data(services.ledger.state, draft))
