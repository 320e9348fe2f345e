# Generated from daemon/documents/alerts.py by `make docs`. Do not edit.
"""Alerts: problems that have lasted long enough to need attention."""

from __future__ import annotations

from typing import Literal, TypedDict


class AlertDelivery(TypedDict):
    """The delivery of an alert's latest message, its opening or its resolution, to one destination."""

    destination: str  # Name of the destination
    state: Literal["pending", "retrying", "sent", "dropped"]  # dropped: the destination refused it, or never took it
    error: str  # Why it is retried or was dropped; otherwise empty


class Alert(TypedDict):
    """An alert about a lasting problem, such as a node that is down or a full disk."""

    id: str  # The same in all messages about this alert
    code: str  # The kind of problem, such as node-down, disk-full or volume-down; the alerts guide lists them
    subject: str  # The node, the app, APP/JOB, APP/VOLUME or the kind of data; empty for the whole mesh
    severity: str  # critical or warning
    state: Literal["open", "clearing", "resolved"]  # clearing: still open, but this node sees that the problem is gone
    summary: str  # The problem, in one sentence
    hint: str  # What to do, with the command to run
    opened_at: str  # When it opened
    resolved_at: str | None  # When it was resolved; null while it is open
    deliveries: list[AlertDelivery]  # One for each destination
