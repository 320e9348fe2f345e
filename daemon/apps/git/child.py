"""The child process in which a node detects and packs a fetched repository, with the code of `freecloud deploy`.

It speaks the protocol of `daemon.base.child_job`. It uploads the source over the local socket, but creates no
release: the daemon does that with the rights of whoever asked for the deploy.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

from daemon.apps.detection.container_app import COMPOSE_FILES, ComposeFound
from daemon.apps.detection.detect import check_name
from daemon.apps.source.checkout_paths import remove_escaping_links, stays_inside
from daemon.apps.source.deploy_request import AppFolder, DeployRequest
from daemon.apps.source.detected_manifest import detected_manifest
from daemon.apps.source.detection import first_file
from daemon.apps.source.manifest_file import MANIFEST_BYTES_MAX, check_no_process, manifest_at, placed
from daemon.apps.source.options import DeployOptions
from daemon.base import child_job
from daemon.base.reporting import LineReporter, Reporter, Warn
from daemon.client import Client
from daemon.documents.apps import CheckedManifest
from mesh.errors import FailedError, FreecloudError, MissingError, UsageError, rebuild
from mesh.text_files import read_text

NAME = "the process that packs the repository"
LINKS_NAMED_MAX = 3

NO_USER_SETTINGS = {"GIT_CONFIG_NOSYSTEM": "1", "GIT_CONFIG_GLOBAL": os.devnull, "XDG_CONFIG_HOME": os.devnull}
"""The node owner's own ignore rules must not decide what is deployed."""


def _relative(text: str) -> str:
    """Remove the place of the checkout on this node from a message."""
    return text.replace(f"{Path.cwd()}{os.sep}", "").replace(str(Path.cwd()), ".")


def run(job: dict[str, Any]) -> dict[str, Any]:
    os.chdir(job["checkout"])
    os.environ.update(NO_USER_SETTINGS)
    reporter = LineReporter(lambda line: child_job.progress(_relative(line)))
    try:
        _adopt(Path.cwd(), job, reporter.warn)
        request = _upload(Client(Path(job["socket"])), job, reporter)
    except FreecloudError as error:
        what, why, hint = map(_relative, (error.what, error.why, error.hint))
        raise rebuild(error.stable_code, error.kind, what, why, hint) from error
    except OSError as error:
        raise FailedError("cannot read the checkout", why=_relative(str(error))) from error
    texts = {"manifest": request["manifest"], "unedited": request.get("unedited_manifest")}
    commit = {"author": request.get("author", ""), "subject": request.get("subject", "")}
    return {"result": {**texts, **commit, "bundle": request.get("bundle"), "identity": request["identity"]}}


def _adopt(top: Path, job: dict[str, Any], warn: Warn) -> None:
    """Make the checkout look like a user's clone from which nothing leads outside."""
    if not stays_inside(top, job["path"]):
        raise UsageError(f"cannot deploy {job['path']}", why="it leads outside the repository", code="git.path")
    if not (top / job["path"]).exists():
        raise MissingError(f"the repository has no {job['path']}", hint="check --path", code="git.path")
    if links := remove_escaping_links(top):
        named = ", ".join(map(str, links[:LINKS_NAMED_MAX])) + ", …" * (len(links) > LINKS_NAMED_MAX)
        warn(f"leaving out symbolic links that loop or lead outside the repository: {named}")
    with (top / ".git" / "config").open("a", encoding="utf-8") as config:  # the origin identifies the project
        config.write(f'[remote "origin"]\n\turl = "{job["url"]}"\n')


def _upload(client: Client, job: dict[str, Any], reporter: Reporter) -> dict[str, Any]:
    """Upload the app of the checkout in the current folder, and return the request that deploys it."""
    options = _options(job)
    if options.name:
        check_name(options.name)
    path = manifest_at(Path(job["path"]))
    check_no_process(path, options.process)
    given = AppFolder(Path(job["path"]) if path is None else path.parent, path, job["secrets"])
    text = _detect(client, options, given, reporter) if path is None else read_text(path, MANIFEST_BYTES_MAX)
    try:
        checked: CheckedManifest = client.post("/v1/apps/check", {"manifest": text})
    except FreecloudError as error:
        raise placed(error, text, path) from error
    if not stays_inside(Path.cwd(), source := given.folder / checked["source"]):
        why = "`source` in its manifest leads outside the repository"
        raise UsageError(f"cannot deploy {source}", why=why, code="git.path")
    request = DeployRequest(client, options, given, text, checked, reporter)
    request.check()
    request.validate()
    return request.upload()


def _detect(client: Client, options: DeployOptions, given: AppFolder, reporter: Reporter) -> str:
    try:
        return detected_manifest(options, client, given.folder, given.values, reporter)
    except ComposeFound:
        reporter.note(f"no app.yaml; using {given.folder / first_file(given.folder, COMPOSE_FILES)}")
        hint = "clone it and deploy that folder, or deploy one app with --path or --dockerfile"
        raise UsageError("a compose project cannot be deployed from a repository's URL", hint=hint) from None


def _options(job: dict[str, Any]) -> DeployOptions:
    flags = {"--ref": job["ref"], "--path": "" if job["path"] == "." else job["path"]}
    return DeployOptions(
        name=job["name"],
        process=job["process"],
        dockerfile=False if job["dockerfile"] is None else job["dockerfile"] or True,
        repeated=[job["url"], *(word for flag in flags.items() if flag[1] for word in flag)],
    )


def main() -> None:
    child_job.run_job(run, NAME)


if __name__ == "__main__":
    main()
