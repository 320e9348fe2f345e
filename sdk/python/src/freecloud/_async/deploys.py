"""The steps of a deploy: choose the manifest, upload the source, and follow the rollout."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from freecloud import _output
from freecloud._addresses import Address, route
from freecloud._async.responses import AsyncResponse
from freecloud._async.session import AsyncSession
from freecloud._async.streams import run_operation
from freecloud._bodies import FileBody
from freecloud._project import add_texts, detection_request, local_errors, locate
from freecloud._request import OPERATION_S, Request
from freecloud._runtime import async_run_blocking
from freecloud._shared.client import UNPERFORMED
from freecloud._shared.container_manifest import container_keys
from freecloud._shared.deploy_request import commit_fields
from freecloud._shared.deployed_app import URL, foreign_origin, names_external_database
from freecloud._shared.identity import identity_of, with_project
from freecloud._shared.manifest_file import asks_for_database, renamed, with_value
from freecloud._shared.names import project_name
from freecloud._shared.stored_settings import stored_settings, stored_variables
from freecloud._shared.uploads import packed_source
from freecloud.documents.apps import App, CheckedManifest, DeployLine
from freecloud.documents.detection import Detection
from freecloud.errors import ConflictError, DeployError, MissingError, OutcomeUnknownError, UnavailableError, UsageError

Progress = Callable[[DeployLine], object]

OUTPUT_LINES_KEPT = 200
UPLOAD_S = 600.0


def consent(detach_data: bool) -> dict[str, Any]:
    """Return the field that consents to a release that leaves data behind. Older nodes do not know it."""
    return {"detach_data": True} if detach_data else {}


async def roll_out(
    session: AsyncSession, path: str, body: Mapping[str, Any], on_progress: Progress | None, only: Address | None = None
) -> DeployLine:
    """Create a release and wait for its outcome. Raises DeployError unless it becomes healthy."""
    output: deque[str] = deque(maxlen=OUTPUT_LINES_KEPT)

    def on_line(line: DeployLine) -> None:
        output.extend(line["output"])
        if on_progress is not None:
            on_progress(line)

    headers = {"Freecloud-On-Disconnect": "cancel"}  # so that cancelling the call also cancels the deploy
    request = Request("POST", path, body=body, headers=headers, timeout=OPERATION_S, only=only)
    last: DeployLine = await run_operation(session, request, on_line, lambda line: line["outcome"])
    if last["outcome"] in ("healthy", "stopped"):
        for warning in last["warnings"]:
            _output.warn(warning)
        return last
    if last["outcome"] == "unknown":
        raise OutcomeUnknownError(f"the deploy of {last['app']} has no outcome yet", why=last["text"])
    error = DeployError(f"cannot deploy {last['app']}", why=last["text"].removeprefix(f"{last['app']}: "))
    error.log, error.result = last["log"] or list(output), last
    raise error


@dataclass(frozen=True, slots=True, repr=False)
class AsyncDeploy:
    """One deploy of a folder or an image."""

    session: AsyncSession
    name: str | None
    secrets: Mapping[str, str]
    on_progress: Progress | None
    process: str | None
    flags: dict[str, Any]  # further fields of the request

    async def image(self, image: str, port: int | None) -> DeployLine:
        found = await self._detect({"folder": "", "files": [], "image": image, "name": self.name})
        text = found["manifest"] or ""
        app = await self._find(found["name"])
        if app is not None and not self.name and f"# detected in project {app.get('project')}\n" not in text:
            raise _taken(app, "it was not deployed from this image")
        # The node stores the differences between the two texts as settings, which replace those of `apps set`.
        earlier = stored_settings(app).get("image")
        unedited = with_value(text, "image", earlier) if earlier else text
        if port is not None:
            text = (
                "".join(line for line in text.splitlines(True) if not line.startswith("port: ")) + f"port: {port:d}\n"
            )
        body = {"manifest": text} | ({} if text == unedited else {"unedited_manifest": unedited})
        checked: CheckedManifest = await self.session.post("/v1/apps/check", {"manifest": text}, repeatable=True)
        claim = await self._claim(checked, text, {})
        await self.session.post("/v1/apps/plan", body, repeatable=True)
        await self._store_secrets(found["name"], text)
        return await roll_out(self.session, "/v1/apps", body | claim | self.flags, self.on_progress)

    async def folder(self, source: Path, dockerfile: str | None) -> DeployLine:
        with local_errors():
            folder, written = await async_run_blocking(partial(locate, source))
            if written is not None and (dockerfile or self.process):
                raise UsageError("`dockerfile` and `process` cannot be used with a manifest", hint="edit the manifest")
            text = await self._detected_manifest(folder, dockerfile) if written is None else written
        checked: CheckedManifest = await self.session.post("/v1/apps/check", {"manifest": text}, repeatable=True)
        name = self.name or checked["name"]
        text = text if name == checked["name"] else renamed(text, name)
        with local_errors():
            identity = await async_run_blocking(partial(identity_of, folder, folder / checked["source"]))
        claim = await self._claim(checked, text, identity)
        app = await self._find(name)
        if asks_for_database(text) and not (app and app.get("database")) and URL in await self._own_secrets(name):
            what = f"`database:` would move {name} to another database, without its data"
            raise ConflictError(what, why=f"the app has its own secret {URL}", hint="remove one of the two")
        container = container_keys(text, stored_settings(app), is_detected=written is None)
        body: dict[str, Any] = {"manifest": text}
        if self.secrets:  # refuses what the deploy would, before the secrets are stored
            await self.session.post("/v1/apps/plan", body, repeatable=True)
        with ExitStack() as stack:
            with local_errors():
                packing = packed_source(folder / checked["source"], folder, (), container, _output.warn)
                packed = await async_run_blocking(lambda: stack.enter_context(packing))
                if packed or written:
                    files = packed.files if packed else []
                    body |= await async_run_blocking(lambda: commit_fields(folder, files))
            return await self._release(name, body | claim, packed and FileBody(packed.content))

    async def _claim(self, checked: CheckedManifest, text: str, identity: dict[str, Any]) -> dict[str, Any]:
        """Return the fields that identify the project. The node first refuses the app of another project."""
        if not checked.get("checks_identity"):  # a node of 0.3.0 refuses these fields
            return {}
        claim = {"identity": identity, "replace": bool(self.name)}
        await self.session.post("/v1/apps/check", {"manifest": text, **claim}, repeatable=True)
        return claim

    async def _release(self, name: str, body: dict[str, Any], content: FileBody | None) -> DeployLine:
        """Upload the source and create the release at one node, because only that node has the bundle."""
        upload = Request("POST", "/v1/bundles", content=content, repeatable=True, timeout=UPLOAD_S)
        body = body | self.flags
        attempts_left = len(self.session.addresses)
        while True:
            node = None
            if content is not None:
                node, body["bundle"] = await self.session.fetch(upload, _bundle)
            await self._store_secrets(name, body["manifest"])
            attempts_left -= 1
            try:
                return await roll_out(self.session, "/v1/apps", body, self.on_progress, node)
            except UnavailableError as error:
                if node is None or not attempts_left or error.code not in UNPERFORMED:
                    raise
                self.session.avoid(node)

    async def _detected_manifest(self, folder: Path, dockerfile: str | None) -> str:
        request = await async_run_blocking(partial(detection_request, folder, self.name, dockerfile))
        request["process"] = self.process
        found = await self._detect_with_texts(request, folder)
        app = await self._find(found["name"])
        why = await async_run_blocking(partial(foreign_origin, app, folder))
        if app is not None and why and not self.name:
            raise _taken(app, why)
        if app is None and not dockerfile:
            await self._check_no_compose_project(folder)
        own = await self._own_secrets(found["name"])
        has_own = names_external_database(self.secrets) or (URL in own and not (app and app.get("database")))
        database = not has_own and await self._may_share_database(found, folder)
        if (variables := [*own, *self.secrets, *stored_variables(app)]) or not database:
            found = await self._detect_with_texts(request | {"secrets": variables, "database": database}, folder)
        for warning in found["warnings"]:
            _output.warn(warning)
        return await async_run_blocking(partial(with_project, found["manifest"] or "", folder))

    async def _may_share_database(self, found: Detection, folder: Path) -> bool:
        """Return False if the project's main app has no database for this process. Refuse that of a namesake."""
        shares = any(one["key"] == "database" and one["value"] == found["main_app"] for one in found["choices"])
        if not shares or not found["main_app"] or (main := await self._find(found["main_app"])) is None:
            return True
        if main.get("database") != main["name"]:
            return False
        name = f"{main['name']}-{self.process}".replace("_", "-")
        if self.name != name and (why := await async_run_blocking(partial(foreign_origin, main, folder))):
            hint = f"to share it anyway, pass name={name!r}"
            raise ConflictError(f"cannot share the database of {main['name']}", why=why, hint=hint)
        return True

    async def _check_no_compose_project(self, folder: Path) -> None:
        if project := await async_run_blocking(partial(_compose_project, folder, self.name)):
            apps = (await self.session.get("/v1/apps"))["apps"]
            if any(app.get("compose_project") == project for app in apps):
                hint = "update it with `freecloud deploy --compose`, or pass another `name`"
                raise ConflictError(f"this folder was deployed as the compose project {project}", hint=hint)

    async def _detect_with_texts(self, request: dict[str, Any], folder: Path) -> Detection:
        while (found := await self._detect(request))["wanted"]:
            await async_run_blocking(partial(add_texts, request, folder, found["wanted"]))
        return found

    async def _detect(self, request: dict[str, Any]) -> Detection:
        found: Detection = await self.session.post("/v1/apps/detect", request, repeatable=True)
        return found

    async def _find(self, name: str) -> App | None:
        try:
            app: App = await self.session.get(route("/v1/apps/{}", name))
        except MissingError:
            return None
        return app

    async def _own_secrets(self, name: str) -> list[str]:
        body = {"values": {}, "dry_run": True}
        names: list[str] = (await self.session.post(route("/v1/apps/{}/secrets", name), body, repeatable=True))["names"]
        return names

    async def _store_secrets(self, name: str, manifest: str) -> None:
        if self.secrets:
            body = {"values": dict(self.secrets), "manifest": manifest}
            for warning in (await self.session.post(route("/v1/apps/{}/secrets", name), body))["warnings"]:
                _output.warn(warning)


async def _bundle(response: AsyncResponse) -> tuple[Address, str]:
    return response.address, (await response.document())["bundle"]


def _compose_project(folder: Path, name: str | None) -> str:
    return project_name(name or folder.resolve().name) if any(folder.glob("*compose*.y*ml")) else ""


def _taken(app: App, why: str) -> ConflictError:
    hint = f"pass another `name`, or replace that app with name={app['name']!r}"
    return ConflictError(f"an app named {app['name']} already exists", why=why, hint=hint, code="app.other-project")
