"""Rewrites an error from another node for display, with the names of members in place of their ids."""

from __future__ import annotations

from daemon.cluster.core import NodeCore
from daemon.cluster.views import with_names
from mesh.errors import FreecloudError, rebuild
from scheduler.untrusted_output import printable_error


def by_name(core: NodeCore, error: FreecloudError) -> FreecloudError:
    """Return the error with names in place of node ids, and without control characters."""
    members = core.ledger.state.members
    what, why, hint = (with_names(text, members) for text in (error.what, error.why, error.hint))
    return printable_error(rebuild(error.stable_code, error.kind, what, why, hint))
