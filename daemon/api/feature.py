"""The declaration of a feature of a trusted node. `daemon.startup.features` lists them all."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import field
from typing import Any

from daemon.api.operations import Operation
from daemon.api.services import FeatureHooks, Services
from daemon.base.tasks import Work
from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Feature(FeatureHooks):
    """Everything that a feature adds to a node, apart from its service in `Services`: its hooks, routes and tasks.

    Args:
        operations: Its routes.
        tasks: Its background tasks by name, which start with the API. Each function returns the work to supervise.
        app_tasks: Like `tasks`, but they start when the mesh has readmitted the node, and it runs apps.
    """

    operations: tuple[Operation[Any], ...] = ()
    tasks: Mapping[str, Callable[[Services], Work]] = field(default_factory=dict)
    app_tasks: Mapping[str, Callable[[Services], Work]] = field(default_factory=dict)
