"""Sends an app's secret environment variables to the daemon, which stores or only validates them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from daemon.client import Client, segment

if TYPE_CHECKING:
    from daemon.documents.credentials import AppSecretsChanged


def set_app_secrets(
    client: Client,
    app: str,
    values: Mapping[str, str],
    *,
    manifest: str | None = None,
    pending: bool = False,
    dry_run: bool = False,
) -> AppSecretsChanged:
    """Store the values, or only check them. With a manifest, the node skips those that the app cannot use."""
    request = {"values": values, "manifest": manifest, "pending": pending, "dry_run": dry_run}
    answer: AppSecretsChanged = client.post(f"/v1/apps/{segment(app)}/secrets", request)
    return answer
