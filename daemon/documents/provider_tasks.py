"""Tasks that a node runs at hosting providers, and the results of rotation."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from daemon.documents.problem import Problem

Action = Literal["add-node", "remove-node", "refresh-node", "check-login", "rotate", "logout", "allow", "remove-site"]


class TaskRequest(TypedDict):
    """The request that started a task at a hosting provider, such as adding a node or rotating a token."""

    action: Action  # What the task does
    provider: NotRequired[str]  # Provider, for add-node, check-login, rotate, logout, allow and remove-site
    name: NotRequired[str]  # Node or site; optional for add-node
    image: NotRequired[str]  # Container image of a new node
    repo: NotRequired[str]  # Git repository to build a new node from
    ref: NotRequired[str]  # Branch or commit of the repository
    region: NotRequired[str]  # Provider's region
    plan: NotRequired[str]  # Provider's plan
    zone: NotRequired[str]  # Failure domain of a new node
    labels: NotRequired[list[str]]  # Labels of a new node, as KEY=VALUE
    keeper: NotRequired[bool]  # Also make this node a keeper of the credential, so that visitors can wake a new node
    accept_cost: NotRequired[str]  # The question of an earlier task, to accept that cost


class TaskResult(TypedDict):
    """The result of a successful task at a hosting provider, such as adding a node."""

    summary: str  # One sentence
    name: str  # Node, site or account; may be empty
    url: str  # Public URL of a new node, or empty
    sleeps: bool  # Whether a new node sleeps while it is idle
    notices: list[str]  # Warnings, one sentence each


class ProviderTask(TypedDict):
    """A task at a hosting provider, such as adding a node. The node remembers its latest tasks until it restarts."""

    id: str  # Task id
    action: Action  # What the task does
    provider: str  # Provider, or empty if the request names none
    name: str  # Node or site, or empty if the request names none
    request: TaskRequest  # The request that started it
    state: Literal["running", "question", "done", "failed"]  # Every state but running is final
    started_at: str  # Start time
    ended_at: str | None  # End time
    progress: list[str]  # The latest progress lines, oldest first
    question: str | None  # What the node may cost; repeat the request with this text as accept_cost to go ahead
    result: TaskResult | None  # Set in state done
    problem: Problem | None  # Set in state failed


class ProviderTasks(TypedDict):
    """The latest tasks that this node has started at hosting providers, such as adding a node."""

    tasks: list[ProviderTask]  # Newest first


class Rotation(TypedDict):
    """The result of rotating one credential."""

    provider: str  # Provider
    outcome: Literal["rotated", "refreshed", "replaced", "unchanged", "failed"]  # replaced: by a token from the user
    notices: list[str]  # What the user has to do, or why it failed; one sentence each


class Rotations(TypedDict):
    """The results of rotating credentials."""

    rotations: list[Rotation]  # Empty if none was due
