"""Writes the progress of a project's deploy or rollback, and collects the result of each service for its last line."""

from __future__ import annotations

import trio

from daemon.apps.projects.members import all_projects
from daemon.deploys.components import AppComponents
from daemon.deploys.views.apps import app_summary
from daemon.deploys.views.published import published_ports
from daemon.documents.apps import DeployLine
from daemon.documents.projects import ProjectLine, ServiceResult, ServiceState
from daemon.edge.gateway.exposure import access_note
from daemon.web.answers import Emit

PEER_WARNING = "it uses "
"""Begins a warning about another service, which may be out of date by the end of the deploy."""


class ProjectReport:
    """The stream of one change of a project."""

    def __init__(self, services: AppComponents, project: str, emit: Emit[ProjectLine]) -> None:
        self._services = services
        self._project = project
        self._emit = emit
        self._writing = trio.Lock()
        self._has_waited = False
        self.states: dict[str, tuple[ServiceState, str]] = {}  # by app, with the cause of a failure
        self.warnings: dict[str, list[str]] = {}  # by service
        self.notes: list[str] = []

    async def say(self, text: str, service: str | None = None, deploy: DeployLine | None = None) -> None:
        async with self._writing:
            await self._emit(self._line(text, service, deploy))

    async def on_wait(self) -> None:
        """Say, once, that another client has the project's lock."""
        if not self._has_waited:
            self._has_waited = True
            await self.say("waiting for another deploy or removal of this project")

    def warn(self, service: str, *texts: str) -> None:
        self.warnings.setdefault(service, []).extend(each for each in texts if not each.startswith(PEER_WARNING))

    def service_of(self, app: str) -> str:
        """Return the likely name of an app's service, for when there is no compose file to ask."""
        return app.removeprefix(f"{self._project}-")

    def is_stopped(self) -> bool:
        """Check whether the project has several services, and all of them are stopped."""
        state = self._services.ledger.state
        apps = all_projects(state).get(self._project, {})
        return len(apps) > 1 and all(map(state.runs.is_stopped, apps))

    def last_line(self, text: str, results: list[ServiceResult], *, is_healthy: bool) -> ProjectLine:
        line = self._line(text)
        line["outcome"], line["services"], line["notes"] = "healthy" if is_healthy else "failed", results, self.notes
        line["warnings"] = [f"{name}: {text}" for name, texts in self.warnings.items() for text in dict.fromkeys(texts)]
        if access := [note for each in results if (note := access_note(self._services, each["app"]))]:
            line["access"] = access
        return line

    def result(self, service: str, app: str, skipped: str = "") -> ServiceResult:
        """Describe a service as it is now, and collect its app's warnings."""
        state, detail = self.states.get(app, ("skipped", skipped))
        result: ServiceResult
        result = {
            "service": service,
            "app": app,
            "state": state,
            "release": None,
            "detail": detail,
            "urls": [],
            "published": [],
        }
        if app in self._services.ledger.state.apps:
            summary = app_summary(self._services, app)
            result["release"], result["urls"] = summary["release"], summary["urls"]
            result["published"] = published_ports(self._services, app)
            self.warn(service, *summary["warnings"])
            if state == "stopped":
                command = f"projects start {self._project}" if self.is_stopped() else f"apps start {app}"
                self.warn(service, f"it is stopped; start it with `freecloud {command}`")
            elif state in ("unchanged", "skipped") and summary["healthy"] < summary["replicas"]:
                self.warn(service, f"it is unchanged, but has too few healthy replicas; see `freecloud apps why {app}`")
        return result

    def _line(self, text: str, service: str | None = None, deploy: DeployLine | None = None) -> ProjectLine:
        return {
            "project": self._project,
            "text": f"{service or self._project}: {text}",
            "service": service,
            "deploy": deploy,
            "outcome": None,
            "services": [],
            "notes": [],
            "warnings": [],
        }
