# Generated from freecloud/_async/apps.py by `make docs`. Do not edit.
"""Apps, their settings and their logs."""

from __future__ import annotations

import builtins
import json
import os
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import cast

from freecloud._addresses import route
from freecloud._request import OPERATION_S, Request
from freecloud._sync.deploys import Deploy, Progress, consent, roll_out
from freecloud._sync.session import Session
from freecloud._sync.streams import Logs, opened, run_operation
from freecloud.documents.apps import (
    App,
    AppRemoved,
    AppStopped,
    AppSummary,
    DeployLine,
    ReleaseDetails,
    RestartLine,
    RolledBack,
    Scaled,
    Setting,
)
from freecloud.documents.checkpoints import AppHistory, ClonePlan
from freecloud.documents.projects import ProjectLine, ProjectRollback
from freecloud.documents.removed_apps import AppsPurged, KeptApp
from freecloud.errors import FailedError, UsageError

_GIT_URL = re.compile(r"[A-Za-z][\w+.-]+://|[^/\s]+@[^/\s]+:")

type OnProjectLine = Callable[[ProjectLine], object]


class Apps:
    """Deploys and manages apps."""

    def __init__(self, session: Session) -> None:
        self._session = session

    def list(self) -> builtins.list[AppSummary]:
        return cast("list[AppSummary]", (self._session.get("/v1/apps"))["apps"])

    def get(self, name: str) -> App:
        return cast("App", self._session.get(route("/v1/apps/{}", name)))

    def deploy(
        self,
        source: str | os.PathLike[str] | None = None,
        *,
        image: str | None = None,
        name: str | None = None,
        secrets: Mapping[str, str] | None = None,
        dockerfile: str | None = None,
        process: str | None = None,
        port: int | None = None,
        ref: str | None = None,
        path: str | None = None,
        follow: bool = False,
        pull: bool = False,
        detach_data: bool = False,
        on_progress: Progress | None = None,
    ) -> DeployLine:
        """Deploy an app, wait until it is healthy, and return the last line of the progress, which has its `urls`.

        Args:
            source: A folder, a manifest, or the URL of a Git repository. A folder without app.yaml is detected.
            image: A container image, in place of `source`.
            name: The app's name, in place of the manifest's, the folder's or the image's.
            secrets: Variables to store as secrets of the app.
            dockerfile: The Dockerfile to build a project without a manifest from.
            process: A process type of the Procfile other than `web`. It is released together with its main app.
            port: With an image, the port on which it listens.
            ref: With a URL, the branch, tag or commit.
            path: With a URL, the app's folder or manifest in the repository.
            follow: With a URL, also deploy each new commit.
            pull: Take the image that the tag names now. Without it, an app with volumes keeps its image.
            detach_data: Go ahead even if the app loses the use of a volume, a database or a bucket.

        Raises:
            DeployError: The release did not become healthy. It has the cause and the log.
        """
        if "" in (source, image, name, dockerfile, process, ref, path):
            raise UsageError("an argument of the deploy is empty", hint="give a value, or omit it")
        if (source is None) == (image is None):
            raise UsageError("a deploy needs either a source or an image")
        if (port is not None and image is None) or ((dockerfile or process) and image):
            raise UsageError("`port` needs an image, and `dockerfile` and `process` need a source")
        flags = consent(detach_data) | ({"pull": True} if pull else {})
        if _is_git_url(source):
            body = {"url": source, "ref": ref, "path": path, "name": name, "dockerfile": dockerfile, "follow": follow}
            return roll_out(
                self._session,
                "/v1/git/deploys",
                body | {"process": process, "secrets": dict(secrets or {})} | flags,
                on_progress,
            )
        if ref or path or follow:
            raise UsageError("`ref`, `path` and `follow` need the URL of a Git repository")
        deploy = Deploy(self._session, name, secrets or {}, on_progress, process, flags)
        return deploy.image(image or "", port) if source is None else deploy.folder(Path(source), dockerfile)

    def settings(self, name: str) -> builtins.list[Setting]:
        return (self.get(name))["settings"]

    def set(
        self,
        name: str,
        values: Mapping[str, object] | None = None,
        *,
        unset: Sequence[str] = (),
        remove: Sequence[str] = (),
        secrets: Mapping[str, str] | None = None,
        remove_secrets: Sequence[str] = (),
        detach_data: bool = False,
        on_progress: Progress | None = None,
    ) -> DeployLine:
        """Change settings such as `resources.memory` or `env.MODE` in one new release, and wait as `deploy` does.

        Args:
            unset: Keys that return to the manifest's value or the default, as with `freecloud apps unset`.
            remove: Keys to remove, even if the manifest has them.
            detach_data: As for `deploy`.
        """
        lists = {"unset": unset, "remove": remove, "remove_secrets": remove_secrets}
        body = {key: [keys] if isinstance(keys, str) else [*keys] for key, keys in lists.items()}
        texts = {key: _setting_text(key, value) for key, value in (values or {}).items()}
        path = route("/v1/apps/{}/settings", name)
        change = {**body, "set": texts, "secrets": dict(secrets or {}), **consent(detach_data)}
        return roll_out(self._session, path, change, on_progress)

    def scale(self, name: str, replicas: int) -> Scaled:
        """Set the number of replicas, without waiting for them."""
        return cast("Scaled", self._session.post(route("/v1/apps/{}/scale", name), {"replicas": replicas}))

    def restart(self, name: str, *, on_progress: Callable[[RestartLine], object] | None = None) -> RestartLine:
        """Replace the replicas one by one, and wait for the last."""
        request = Request("POST", route("/v1/apps/{}/restart", name), body={}, timeout=OPERATION_S)
        last: RestartLine = run_operation(self._session, request, on_progress, lambda line: line["outcome"])
        if last["outcome"] != "restarted":
            raise FailedError(f"cannot restart {name}", why=last["text"])
        return last

    def stop(self, name: str) -> AppStopped:
        return cast("AppStopped", self._session.post(route("/v1/apps/{}/stop", name), {}))

    def start(self, name: str, *, on_progress: Progress | None = None) -> DeployLine:
        """Start a stopped app, and wait as `deploy` does."""
        return roll_out(self._session, route("/v1/apps/{}/start", name), {}, on_progress)

    def rollback(
        self, name: str, *, to: int | None = None, restore_secrets: bool = False, dry_run: bool = False
    ) -> RolledBack:
        """Return to the previous stable release, or to the release `to`, without waiting for its replicas.

        Args:
            restore_secrets: Give the app's own secrets the values that this release last ran with.
            dry_run: Only describe the rollback.
        """
        flags = {"restore_secrets": restore_secrets, "dry_run": dry_run}
        body = {"to": to} | {key: True for key, is_set in flags.items() if is_set}
        request = Request("POST", route("/v1/apps/{}/rollback", name), body=body, timeout=OPERATION_S)
        return cast("RolledBack", self._session.call(request))

    def releases(self, name: str) -> builtins.list[ReleaseDetails]:
        return cast("list[ReleaseDetails]", (self._session.get(route("/v1/apps/{}/releases", name)))["releases"])

    def history(self, name: str) -> AppHistory:
        """List the checkpoints of an app or a project, which may have been removed."""
        return cast("AppHistory", self._session.get(route("/v1/apps/{}/checkpoints", name)))

    def checkpoint(self, name: str, *, on_progress: OnProjectLine | None = None) -> ProjectLine:
        """Save the release, secrets and data now. The result has the number in `checkpoint`.

        Raises:
            FailedError: The checkpoint is incomplete.
        """
        path = route("/v1/apps/{}/checkpoints", name)
        return self._follow(path, {}, on_progress, f"the checkpoint of {name} failed")

    def plan_restore(
        self, name: str, *, to: int | None = None, keep_data: bool = False, keep_secrets: bool = False
    ) -> ProjectRollback:
        """Describe what `restore` would change and lose."""
        query = {"to": to, "keep_data": keep_data or None, "keep_secrets": keep_secrets or None}
        request = Request("GET", route("/v1/apps/{}/restore", name), query, timeout=OPERATION_S)
        return cast("ProjectRollback", self._session.call(request))

    def restore(
        self,
        name: str,
        *,
        to: int | None = None,
        keep_data: bool = False,
        keep_secrets: bool = False,
        on_progress: OnProjectLine | None = None,
    ) -> ProjectLine:
        """Return an app or a project to the latest checkpoint, or to checkpoint `to`, and wait until it runs.

        The present state is saved first. The result's `checkpoint` and `keep_data` undo the restore.

        Args:
            keep_data: Return only the release, the settings and the secrets.
            keep_secrets: Keep the present values of its secrets.
        """
        body = {"to": to, "keep_data": keep_data, "keep_secrets": keep_secrets}
        path = route("/v1/apps/{}/restore", name)
        return self._follow(path, body, on_progress, f"the restore of {name} failed")

    def plan_clone(self, name: str, new_name: str, *, to: int | None = None) -> ClonePlan:
        """Describe what `clone` would copy, and name the secrets that need a confirmation."""
        path, body = route("/v1/apps/{}/clone/plan", name), {"name": new_name, "to": to}
        request = Request("POST", path, body=body, repeatable=True, timeout=OPERATION_S)
        return cast("ClonePlan", self._session.call(request))

    def clone(
        self,
        name: str,
        new_name: str,
        *,
        to: int | None = None,
        keep_secrets: Sequence[str] = (),
        on_progress: OnProjectLine | None = None,
    ) -> ProjectLine:
        """Make a private copy with data of its own, from the present state or from checkpoint `to`.

        Args:
            keep_secrets: The secrets whose values the copy may keep. It stays stopped until each other secret that
                was not generated is changed or removed.
        """
        names = [keep_secrets] if isinstance(keep_secrets, str) else [*keep_secrets]
        body = {"name": new_name, "to": to, "keep_secrets": names}
        return self._follow(route("/v1/apps/{}/clone", name), body, on_progress, f"the clone of {name} failed")

    def rename(self, name: str, new_name: str, *, on_progress: OnProjectLine | None = None) -> ProjectLine:
        """Give an app or a project another name. It keeps its data, its domains and its tokens."""
        path = route("/v1/apps/{}/rename", name)
        return self._follow(path, {"name": new_name}, on_progress, f"the rename of {name} failed")

    def _follow(
        self, path: str, body: Mapping[str, object], on_progress: OnProjectLine | None, failure: str
    ) -> ProjectLine:
        request = Request("POST", path, body=body, timeout=OPERATION_S)
        last: ProjectLine = run_operation(self._session, request, on_progress, lambda line: line["outcome"])
        if last["outcome"] == "healthy":
            return last
        details = [each["detail"] for each in last["services"] if each["state"] == "failed"]
        hint = f"`{last['rollback']}` returns to the saved state" if "rollback" in last else ""
        raise FailedError(failure, why="; ".join([last["text"], *details, *last["warnings"]]), hint=hint)

    def logs(self, name: str, *, lines: int = 100, follow: bool = False, replica: str | None = None) -> Logs:
        """Stream the last `lines` lines of each replica, and with `follow` all later ones."""
        query = {"lines": lines, "follow": follow or None, "replica": replica}
        request = Request("GET", route("/v1/apps/{}/logs", name), query, timeout=float("inf") if follow else None)
        return Logs(self._session, self._session.open(request, opened), lines)

    def remove(self, name: str) -> AppRemoved:
        """Remove an app. Its data stays, with its secrets and stored settings, until `purge`."""
        request = Request("DELETE", route("/v1/apps/{}", name), timeout=OPERATION_S)
        return cast("AppRemoved", self._session.call(request))

    def removed(self) -> builtins.list[KeptApp]:
        """List the removed apps that still hold data."""
        return cast("list[KeptApp]", (self._session.get("/v1/removed-apps"))["apps"])

    def purge(self, name: str, *, dry_run: bool = False) -> AppsPurged:
        """Permanently delete the data, secrets and settings of a removed app or project."""
        query = {"dry_run": dry_run or None}
        request = Request("DELETE", route("/v1/removed-apps/{}", name), query, timeout=OPERATION_S)
        return cast("AppsPurged", self._session.call(request))


def _is_git_url(source: object) -> bool:
    """Return whether the source is a repository's URL. A folder with such a name stays a folder."""
    return isinstance(source, str) and _GIT_URL.match(source) is not None and not os.path.lexists(source)


def _setting_text(key: str, value: object) -> str:
    if isinstance(value, str):
        return value
    if not isinstance(value, int | float | list | dict):
        raise UsageError(f"cannot set {key} to a {type(value).__name__}", hint="pass a string, or use `unset`")
    return json.dumps(value)
