"""The managed PostgreSQL server."""

from __future__ import annotations

from typing import Literal, TypedDict

MemberRole = Literal["primary", "standby", "spare", "joining"]
MemberState = Literal["serving", "waiting", "streaming", "installing", "copying", "starting", "broken", "unreachable"]


class PostgresMember(TypedDict):
    """One copy of the server."""

    node: str  # Name of its node
    role: MemberRole  # Place in the chain
    state: MemberState  # `waiting`: a primary that admits no clients yet, or a copy that receives no WAL
    problem: str | None  # Its last failure, until it has recovered


class PostgresStatus(TypedDict):
    """The state of the managed server."""

    version: str  # Version of its packages
    epoch: int  # Raised whenever the primary or the standby changes
    in_sync: bool  # Whether the primary has confirmed this epoch, which a failover requires
    members: list[PostgresMember]  # The primary first
