"""Variables that make compilers and their package managers work in a build's sandbox. Blocks.

HOME is the source, which every replica copies, and a conda-forge environment is read-only, so caches belong in
neither. Only apps with `packages` or `versions` get these settings: other builds may rely on the tools' defaults.
"""

from __future__ import annotations

import json
import os
from pathlib import Path

from scheduler.agent.replica_files import give_tree
from scheduler.builds.programs import has_system_program
from scheduler.builds.workspace import Workspace


def configure_languages(workspace: Workspace) -> None:
    prefix, cache, source = workspace.tools.prefix, workspace.builds.cache, workspace.source

    def is_packaged(program: str) -> bool:
        return prefix is not None and (prefix / "bin" / program).exists()

    if is_packaged("go") or "go" in dict(workspace.plan.packages.versions):
        _configure_go(workspace)
    if is_packaged("node"):  # node-gyp would download the headers from nodejs.org
        workspace.defaults["npm_config_nodedir"] = str(prefix)
    elif "nodejs" in dict(workspace.plan.packages.versions) and (own := workspace.node.prefix_with_headers()):
        workspace.defaults["npm_config_nodedir"] = str(own)
    if is_packaged("cargo"):
        workspace.defaults |= {"CARGO_HOME": str(cache / "cargo"), "CARGO_INSTALL_ROOT": str(source)}
        workspace.source_programs.append("bin")
    if is_packaged("java"):
        workspace.defaults |= {
            "MAVEN_OPTS": f"-Dmaven.repo.local={cache / 'maven'}",
            "MAVEN_USER_HOME": str(cache / "maven-wrapper"),
            "GRADLE_USER_HOME": str(cache / "gradle"),
            "GRADLE_OPTS": "-Dorg.gradle.daemon=false",
        }
    if is_packaged("ruby"):
        workspace.defaults |= {"BUNDLE_USER_CACHE": str(cache / "bundler"), "GEM_SPEC_CACHE": str(cache / "gems")}
        workspace.export({"GEM_HOME": str(source / ".gem")})
        # The package's own gemrc makes `gem install` write to the read-only environment.
        gemrc = workspace.write_temporary("gemrc", f"gemhome: {json.dumps(str(workspace.seen_source / '.gem'))}\n")
        workspace.defaults["GEMRC"] = str(gemrc)
        workspace.source_programs.append(".gem/bin")
    if is_packaged("php"):
        workspace.defaults["COMPOSER_CACHE_DIR"] = str(cache / "composer")


def _configure_go(workspace: Workspace) -> None:
    configuration = workspace.tmp / "config"
    (configuration / "go" / "telemetry").mkdir(parents=True)
    (configuration / "go" / "telemetry" / "mode").write_text("off")  # Go has no variable for this
    if workspace.owner is not None:
        give_tree(configuration, workspace.owner)
    workspace.defaults |= {
        "GOPATH": str(workspace.builds.cache / "go"),
        "GOBIN": str(workspace.source / "bin"),
        "GOFLAGS": "-buildvcs=false -modcacherw -trimpath",  # each build has another path, which would defeat the cache
        "XDG_CONFIG_HOME": str(configuration),
    }
    workspace.source_programs.append("bin")
    has_compiler = has_system_program("gcc", workspace.sandbox.rung) and os.access(
        Path("/usr/include/stdlib.h"), os.R_OK
    )
    if has_compiler:
        workspace.defaults |= {"CGO_ENABLED": "1", "CC": "gcc", "CXX": "g++"}
