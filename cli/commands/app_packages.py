"""`freecloud apps packages`: list the packages that are locked for an app."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of
from daemon.client import segment

if TYPE_CHECKING:
    from daemon.documents.packages import AppPackages


def run(options: argparse.Namespace) -> int:
    answer: AppPackages = client_of(options).get(f"/v1/apps/{segment(options.app)}/packages")
    if options.json:
        output.result(answer)
        return 0
    dependencies = answer.get("dependencies", [])  # the node may not be upgraded yet
    if not answer["locks"] and not dependencies:
        output.note(f"release {answer['release']} of {answer['name']} uses no packages from conda-forge")
    for lock in answer["locks"]:
        lacking = f" without a fitting {' and '.join(lock['runtimes'])}" if lock["runtimes"] else ""
        output.line(f"{lock['platform']} nodes{lacking}, locked at {lock['created_at']}")
        rows = [[each["name"], each["version"], each["build"]] for each in lock["packages"]]
        output.table(["package", "version", "build"], rows)
        for warning in lock["warnings"]:
            output.warn(warning)
    for listed in dependencies:
        output.line(f"{listed['file']}, on all nodes")
        output.table(["package", "version"], [[each["name"], each["version"]] for each in listed["packages"]])
    return 0
