"""Creates the releases of an installation's apps, for an install or an update."""

from __future__ import annotations

import json
import secrets
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, cast

from daemon.apps.catalog.entry import Entry, manifests_for
from daemon.apps.projects.members import current_manifests
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.apps import Deployment, deploy, draft_deployment
from daemon.deploys.caller import Caller
from daemon.deploys.catalog.views import installation_document
from daemon.deploys.components import AppComponents
from daemon.deploys.projects.reports import ProjectReport
from daemon.deploys.removed.reuse import reclaim_secrets
from daemon.deploys.steps.secrets import RESERVED, app_secrets_of
from daemon.documents.apps import DeployLine
from daemon.documents.catalog import CatalogLine
from daemon.documents.projects import ServiceState
from mesh.errors import ConflictError, FreecloudError, MissingError, UsageError
from mesh.rpc.failures import sole_error
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.manifest import Origin
from scheduler.manifest.settings import VARIABLE

if TYPE_CHECKING:
    from scheduler.manifest.drafts import Draft

UPPER, LOWER, DIGITS = "ABCDEFGHJKLMNPQRSTUVWXYZ", "abcdefghijkmnpqrstuvwxyz", "23456789"
"""Without the characters that look alike, because people type these passwords on phones."""


def new_password() -> str:
    """Return five groups of four characters, about 116 bits, that meet the usual rules for passwords."""
    while True:
        password = "-".join("".join(secrets.choice(UPPER + LOWER + DIGITS) for _ in range(4)) for _ in range(5))
        if all(set(password) & set(kind) for kind in (UPPER, LOWER, DIGITS)):
            return password


class InstallationReleases:
    """The next release of each app of one installation."""

    def __init__(
        self,
        services: AppComponents,
        caller: Caller,
        entry: Entry,
        name: str,
        answers: Mapping[str, str],
        bundle: str,
        folders: Mapping[str, str] | None = None,
    ) -> None:
        self._services = services
        self._caller = caller
        self.record = replace(entry.record, name=name)
        if reserved := [each.name for each in entry.questions if RESERVED.fullmatch(each.name)]:
            raise UsageError(f"{reserved[0]} cannot be a question", why="freecloud sets it", code="catalog.entry")
        hidden = {each.name for each in entry.questions if each.type == "secret"}
        self.secrets = {key: value for key, value in answers.items() if key in hidden}
        settings = {VARIABLE + key: value for key, value in answers.items() if key not in hidden}
        settings |= {"folders": json.dumps(folders, ensure_ascii=False)} if folders else {}
        self.deployments = {
            app: Deployment(
                AppYaml(text),
                bundle,
                origin=Origin(accepted_at=services.ledger.state.applied),
                guard=partial(self._require_own, app),
                installed=self.record,
                settings=settings if app == name else {},
            )
            for app, text in manifests_for(entry, name).items()
        }
        self._existing = {app for app in self.deployments if self.is_own(app)}

    def is_own(self, app: str) -> bool:
        """Check whether an app exists and belongs to this installation."""
        manifest = current_manifests(self._services.ledger.state).get(app)
        return manifest is not None and manifest.installation is not None and manifest.project == self.record.name

    def _require_own(self, app: str) -> None:
        if app in self._services.ledger.state.apps and not self.is_own(app):
            raise name_taken(app, "an app")
        if app in self._existing and app not in self._services.ledger.state.apps:
            raise MissingError(f"app {app} was removed during the update")

    async def check(self) -> dict[str, Draft]:
        """Refuse whatever the deploy of one of the apps would refuse, and return their drafts. Nothing changes."""
        drafts = {}
        for app, deployment in self.deployments.items():
            drafts[app] = draft = await draft_deployment(self._services, self._caller, deployment)
            if draft.manifest.database_app not in self.deployments.keys() - {app}:  # its owner may not exist yet
                self._services.scheduler.check(draft.manifest)
        return drafts

    async def release_all(self, report: ProjectReport) -> bool:
        """Deploy the apps in order, until one fails. Return whether all succeeded."""
        for app, deployment in self.deployments.items():
            try:
                state, _ = report.states[app] = await self._release(report, app, deployment)
            except BaseExceptionGroup as group:
                raise sole_error(group) from group
            if state in ("failed", "rolled-back"):
                return False
        return True

    async def _release(self, report: ProjectReport, app: str, deployment: Deployment) -> tuple[ServiceState, str]:
        lines = list[DeployLine]()

        async def emit(line: DeployLine) -> None:
            lines[:] = [line]
            await report.say(line["text"].removeprefix(f"{app}: "), app, line)

        draft = await draft_deployment(self._services, self._caller, deployment)
        await reclaim_secrets(self._services, app)
        if app == self.record.name:
            await self._store_secrets(app)
        await deploy(self._services, self._caller, deployment, draft, emit)
        outcome, text = lines[0]["outcome"], lines[0]["text"].removeprefix(f"{app}: ")
        if outcome in ("healthy", "stopped"):
            report.warn(app, *lines[0]["warnings"])
            return cast("ServiceState", outcome), ""
        return "rolled-back" if outcome == "rolled-back" else "failed", text

    async def _store_secrets(self, app: str) -> None:
        """Store the secret answers, and a password unless the app has one. A running release gets none of them."""
        store, values, password = app_secrets_of(self._services), dict(self.secrets), self.record.password_variable
        if password and password not in store.read(app):
            values[password] = new_password()
        if values:
            put = store.stage if app in self._services.ledger.state.apps else store.update
            await put(app, values, deadline=change_deadline(self._services))

    async def last_line(self, report: ProjectReport, text: str, *, is_healthy: bool) -> CatalogLine:
        results = [report.result(app, app, "left alone, because another app failed") for app in self.deployments]
        line = cast("CatalogLine", report.last_line(text, results, is_healthy=is_healthy))
        try:
            if self.is_own(self.record.name):
                line["installation"] = await installation_document(self._services, self.record.name)
        except FreecloudError as error:
            line["warnings"].append(f"cannot describe {self.record.name}: {error}")
        return line


def name_taken(name: str, holder: str) -> ConflictError:
    hint = "choose another name with --name"
    return ConflictError(f"the name {name} is taken by {holder}", hint=hint, code="catalog.name-taken")
