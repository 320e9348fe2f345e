"""Turns a folder and its manifest into the request that creates a release, and uploads the source that it names."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from daemon.apps.detection.stored_settings import stored_settings
from daemon.apps.source.app_secrets import set_app_secrets
from daemon.apps.source.container_manifest import apply_flags, container_keys
from daemon.apps.source.deployed_app import check_database_kept, compose_project_of, find_app, own_secrets
from daemon.apps.source.identity import identity_of
from daemon.apps.source.manifest_file import asks_for_database, renamed, warn_of_unused_files
from daemon.apps.source.options import DeployOptions
from daemon.apps.source.uploads import upload_source
from daemon.base.reporting import Reporter, Warn
from daemon.client import Client
from mesh.errors import FailedError

if TYPE_CHECKING:
    from daemon.apps.detection.env_example import Lacking
    from daemon.documents.apps import CheckedManifest, Plan

LISTING_BYTES_MAX = 384 * 1024

Ask = Callable[[str, Path, "list[Lacking]"], dict[str, str]]
"""Takes an app's name, its source folder and the variables that it lacks, and returns values for some of them."""


class AppFolder(NamedTuple):
    """The input of a deploy."""

    folder: Path
    path: Path | None  # of the manifest, if one is used
    values: dict[str, str]  # to store as the app's own secrets
    has_archives: bool = False  # the caller uploads image archives


class DeployRequest:
    """One app's deploy, from a manifest that the node has accepted. Call `check`, then `validate`, then `upload`.

    Raises:
        UsageError: A flag does not fit the manifest.
    """

    def __init__(
        self,
        client: Client,
        options: DeployOptions,
        given: AppFolder,
        text: str,
        checked: CheckedManifest,
        reporter: Reporter,
    ) -> None:
        self._client, self._options, self._given = client, options, given
        self._reporter = reporter
        self.app, self.source = options.name or checked["name"], given.folder / checked["source"]
        if self.app != checked["name"]:
            text = renamed(text, self.app)
        self._deployed = find_app(client, self.app)
        self._stored = stored_settings(self._deployed)
        self.container = container_keys(text, self._stored, is_detected=given.path is None)
        self.texts = apply_flags(
            options,
            text,
            self.container,
            self._stored,
            path=given.path,
            source=self.source,
            has_archives=given.has_archives,
        )
        self._claim: dict[str, Any] = {}
        if checked.get("checks_identity"):  # a node of 0.3.0 refuses these fields
            is_image = given.path is None and bool(options.image or given.has_archives)
            identity = {} if is_image else identity_of(given.folder, self.source)
            self._claim = {"identity": identity, "replace": bool(options.name)}

    def check(self, ask: Ask | None = None) -> None:
        """Warn of likely mistakes, and refuse to replace another project's app or to move the app to another database.

        Args:
            ask: Gets values for the variables that a new app lacks from the user.
        """
        client, options, warn = self._client, self._options, self._reporter.warn
        path, values, text = self._given.path, self._given.values, self.texts["manifest"]
        if self._claim and not options.name:
            client.post("/v1/apps/check", {"manifest": text, **self._claim})
        was_found = path is not None and not options.has_manifest_flag
        if was_found and (project := compose_project_of(client, self._given.folder, options.name)):
            warn(f"deploying {path}; to update the compose project {project} instead, add --compose")
        if path is not None and self.container is None:
            warn_of_unused_files(text, path, self.source, [*own_secrets(client, self.app), *values], self._stored, warn)
        if asks_for_database(text):
            check_database_kept(client, self.app)
        if not values and re.search(r"\b(bucket|database|secrets|env)\W?:", text):
            _warn_of_conflicts(client, self.app, text, warn)
        is_process = path is None and "\n# main app: " in text  # it gets the variables of that app
        if not is_process and (self.container is None or self.container.get("dockerfile")):
            self._check_variables(ask)

    def _check_variables(self, ask: Ask | None) -> None:
        """Name the variables of `.env.example` that the app lacks. Answers are stored like those of --env-file."""
        from daemon.apps.detection.env_example import lacking_warnings, optional_notes
        from daemon.apps.detection.findings import has_never_run
        from daemon.apps.source.lacking_variables import lacking_variables, read_examples

        reporter, values = self._reporter, self._given.values
        is_new = self._deployed is None or has_never_run(self._deployed)
        if not (examples := read_examples(self.source, reporter.warn)):
            return
        secrets = own_secrets(self._client, self.app)
        find = partial(lacking_variables, self.source, examples, self.texts["manifest"], self._stored)
        lacking = find([*secrets, *values])
        if ask is not None and is_new and (answers := ask(self.app, self.source, lacking)):
            values.update(answers)
            lacking = find([*secrets, *values])
        for warning in lacking_warnings(lacking, self.app):
            reporter.warn(warning)
        for note in optional_notes(lacking, self.app) if is_new and not self._options.is_quiet else ():
            reporter.note(note)

    def plan(self) -> Plan:
        """Preview the deploy. The node searches the files that it asks for, to plan the volumes for their data."""
        from daemon.apps.source.detection import skim_texts, source_paths

        body: dict[str, Any] = {**self.texts}
        paths, texts = list[str](), dict[str, str]()
        if self.container is None or self.container.get("dockerfile"):
            paths = _shallowest(source_paths(self.source, self._given.folder))
            body |= {"listing": "\0".join(paths), "texts": texts, "secrets": self._given.values}
        while True:
            plan: Plan = self._client.post("/v1/apps/plan", body)
            if "wanted" not in plan:
                return plan
            if not set(plan["wanted"]) <= set(paths) - texts.keys():
                raise FailedError("the node asked for a file that is not in the source, or that it already has")
            texts |= skim_texts(self.source, plan["wanted"])

    def validate(self) -> None:
        """Let the node refuse what the deploy would, before secrets are stored or images are built and uploaded."""
        values = self._given.values
        if values or self._given.has_archives or self._options.build == "local":
            self._client.post("/v1/apps/plan", self.texts)
        if values:
            set_app_secrets(self._client, self.app, values, manifest=self.texts["manifest"], dry_run=True)

    def upload(self, images: Sequence[str] = ()) -> dict[str, Any]:
        """Upload the source, store the secrets, and return the request's body.

        Args:
            images: The digests of the images that the caller has uploaded, which replace a build on a node.
        """
        options, folder, container = self._options, self._given.folder, self.container
        body: dict[str, Any] = {**self.texts, **self._claim}
        if container is not None and images:
            body["images"] = [*images]
            container = {key: value for key, value in container.items() if key != "dockerfile"}
        uploaded = upload_source(self._client, self.source, folder, options.env_files, container, self._reporter.warn)
        if uploaded:
            body["bundle"] = uploaded.bundle
        self.store_secrets(dry_run=False)
        if options.refresh_packages:
            body["refresh_packages"] = True
        if options.pull:
            body["pull"] = True
        if uploaded or self._given.path or options.build:
            body |= commit_fields(folder, uploaded.files if uploaded else [])
        return body

    def store_secrets(self, *, dry_run: bool) -> None:
        """Store the given secrets, if there are any, and report their names."""
        if not (values := self._given.values):
            return
        app, reporter = self.app, self._reporter
        answer = set_app_secrets(self._client, app, values, manifest=self.texts["manifest"], dry_run=dry_run)
        for warning in answer["warnings"]:
            reporter.warn(warning)
        if stored := answer["stored"]:
            count = f"{len(stored)} secret" + "s" * (len(stored) != 1)
            reporter.note(f"{app}: {'would store' if dry_run else 'stored'} {count}: {', '.join(stored)}")
        if kept := [name for name in answer["names"] if name not in stored]:
            reporter.note(f"{app}: keeping {', '.join(kept)}; remove one with `freecloud secrets rm NAME --app {app}`")


def _shallowest(paths: list[str]) -> list[str]:
    """Keep as many paths as fit into one request. The deepest ones decide least."""
    kept, size_bytes = [], 0
    for path in sorted(paths, key=lambda path: path.count("/")):
        size_bytes += len(json.dumps(f"{path}\0"))
        if size_bytes > LISTING_BYTES_MAX:
            break
        kept.append(path)
    return kept


def commit_fields(folder: Path, uploaded: list[Path]) -> dict[str, Any]:
    from daemon.apps.source.git.commit import checkout_of, describe_commit

    if (checkout := checkout_of(folder, uploaded)) is None:
        return {}
    described = describe_commit(folder, checkout.commit)
    return {"commit": checkout.commit, "dirty": checkout.is_dirty, **described}


def _warn_of_conflicts(client: Client, app: str, text: str, warn: Warn) -> None:
    """Warn of variables that both the manifest and the secrets of an earlier `--env-file` set."""
    for warning in set_app_secrets(client, app, {}, manifest=text, dry_run=True)["warnings"]:
        warn(warning)
