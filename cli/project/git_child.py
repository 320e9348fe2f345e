"""The child process in which a node detects and packs a fetched repository, with the code of `freecloud deploy`.

It speaks the protocol of `daemon.base.child_job`. It uploads the source over the local socket, but creates no
release: the daemon does that with the rights of whoever asked for the deploy.
"""

from __future__ import annotations

import argparse
import io
import os
import sys
from pathlib import Path
from typing import Any

from cli import output
from cli.commands.deploy import checkout_request
from cli.main import parser_of
from cli.project.checkout_paths import remove_escaping_links, stays_inside
from daemon.base import child_job
from daemon.client import Client
from mesh.errors import FailedError, FreecloudError, MissingError, UsageError, rebuild

NAME = "the process that packs the repository"
LINKS_NAMED_MAX = 3
ATTRIBUTES_BYTES_MAX = 1 << 20

NO_USER_SETTINGS = {"GIT_CONFIG_NOSYSTEM": "1", "GIT_CONFIG_GLOBAL": os.devnull, "XDG_CONFIG_HOME": os.devnull}
"""The node owner's own ignore rules must not decide what is deployed."""


class _Notes(io.StringIO):
    """Replaces stderr, and sends each line to the daemon."""

    def write(self, text: str) -> int:
        for line in filter(None, text.splitlines()):
            child_job.progress(_relative(line))
        return len(text)


def _relative(text: str) -> str:
    """Remove the place of the checkout on this node from a message."""
    return text.replace(f"{Path.cwd()}{os.sep}", "").replace(str(Path.cwd()), ".")


def run(job: dict[str, Any]) -> dict[str, Any]:
    os.chdir(job["checkout"])
    os.environ.update(NO_USER_SETTINGS)
    sys.stderr = _Notes()
    try:
        _adopt(Path.cwd(), job)
        request = checkout_request(_options(job), Client(Path(job["socket"])), job["secrets"])
    except FreecloudError as error:
        what, why, hint = map(_relative, (error.what, error.why, error.hint))
        raise rebuild(error.stable_code, error.kind, what, why, hint) from error
    except OSError as error:
        raise FailedError("cannot read the checkout", why=_relative(str(error))) from error
    texts = {"manifest": request["manifest"], "unedited": request.get("unedited_manifest")}
    commit = {"author": request.get("author", ""), "subject": request.get("subject", "")}
    return {"result": {**texts, **commit, "bundle": request.get("bundle")}}


def _adopt(top: Path, job: dict[str, Any]) -> None:
    """Make the checkout look like a user's clone from which nothing leads outside."""
    if not stays_inside(top, job["path"]):
        raise UsageError(f"cannot deploy {job['path']}", why="it leads outside the repository", code="git.path")
    if not (top / job["path"]).exists():
        raise MissingError(f"the repository has no {job['path']}", hint="check --path", code="git.path")
    if links := remove_escaping_links(top):
        named = ", ".join(map(str, links[:LINKS_NAMED_MAX])) + ", …" * (len(links) > LINKS_NAMED_MAX)
        output.warn(f"leaving out symbolic links that loop or lead outside the repository: {named}")
    with (top / ".git" / "config").open("a", encoding="utf-8") as config:  # the origin identifies the project
        config.write(f'[remote "origin"]\n\turl = "{job["url"]}"\n')
    if (top / ".gitmodules").is_file():
        output.warn("submodules are not fetched; if the app needs them, deploy it from a clone")
    if (top / ".gitattributes").is_file():
        with (top / ".gitattributes").open("rb") as attributes:
            if b"filter=lfs" in attributes.read(ATTRIBUTES_BYTES_MAX):
                output.warn("Git LFS files are not fetched; if the app needs them, deploy it from a clone")


def _options(job: dict[str, Any]) -> argparse.Namespace:
    options = parser_of("deploy").parse([])
    options.folder, options.name, options.process = job["path"], job["name"] or None, job["process"] or None
    options.dockerfile = None if job["dockerfile"] is None else job["dockerfile"] or True
    flags = {"--ref": job["ref"], "--path": "" if job["path"] == "." else job["path"]}
    options.repository = [job["url"], *(word for flag in flags.items() if flag[1] for word in flag)]
    return options


if __name__ == "__main__":
    child_job.run_job(run, NAME)
