"""The parts of Dockerfile builds that need no container: parsing, patterns, output, settings and the cache's bounds."""

from __future__ import annotations

import json
import os
import subprocess

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from daemon.apps.images import building_cache
from daemon.apps.images.building_cache import CacheState, unwanted
from daemon.apps.images.building_output import BuildOutput
from daemon.apps.images.building_patterns import parse_ignore_file
from daemon.apps.images.building_settings import MOUNTS, load_settings
from daemon.apps.images.building_stages import plan_build
from daemon.apps.images.building_syntax import expand, parse_script
from mesh.errors import UsageError
from scheduler.builds.output import Masker
from scheduler.runtimes.runtime import RunExit


def plan(text, target="", **arguments):
    content = text.encode() if isinstance(text, str) else text
    return plan_build(parse_script("Dockerfile", content), target, arguments, "amd64")


STAGES = """\
# syntax=docker/dockerfile:1
ARG VERSION=1
ARG BASE=node:${VERSION}-slim
FROM --platform=$BUILDPLATFORM $BASE AS Build
ARG TARGETARCH
RUN make \\
    # a comment
    all
FROM golang AS unused
RUN <<EOF
FROM inside-a-heredoc
EOF
FROM scratch
COPY --from=0 /a /a
COPY --from=BUILD --chmod=644 /b /b
COPY --from=nginx:1 /c /c
"""


def test_buildah_gets_only_the_needed_stages_with_local_images():
    recipe = plan(STAGES, VERSION="22", OTHER="x")
    assert sorted(recipe.bases.values()) == ["nginx:1", "node:22-slim"]
    local = {reference: name for name, reference in recipe.bases.items()}
    assert [line for line in recipe.text.splitlines() if line.startswith(("FROM", "COPY"))] == [
        f"FROM {local['node:22-slim']} AS build",
        "FROM scratch AS stage-2",
        "COPY --from=build /a /a",
        "COPY --from=build --chmod=644 /b /b",
        f"COPY --from={local['nginx:1']} /c /c",
    ]
    assert (recipe.arguments, recipe.unused) == ({"TARGETARCH": "amd64", "VERSION": "22"}, ["OTHER"])
    assert (recipe.recent, recipe.foreign, recipe.sources) == ("", "", [])
    unused = plan(STAGES, "UNUSED")
    assert (list(unused.bases.values()), unused.recent) == (["golang"], "heredocs")
    assert "EOF\nFROM inside-a-heredoc\nEOF" in unused.text


def test_files_from_windows_give_the_same_build():
    assert plan(STAGES.replace("\n", "\r\n").encode("utf-16"), "unused") == plan(STAGES, "unused")


def test_another_escape_character_continues_lines():
    recipe = plan("# escape=`\nFROM a\nCOPY x `\n  y\\\nRUN z\n")
    assert [step.text for step in recipe.steps[0][1:]] == ["COPY x   y\\", "RUN z"]
    assert recipe.text.startswith("# escape=`\n")


@pytest.mark.parametrize(
    ("step", "feature"),
    [
        ("RUN echo $((1 << 2)) '<<EOF'", ""),
        ("RUN cat <<-'A' <<B\n\tx\n\tA\nB", "heredocs"),
        ("RUN --mount=type=cache,target=/a true", "RUN --mount"),
        ("COPY --link a b", "COPY --link"),
        ("VOLUME /a\nRUN touch /a/b", "RUN after VOLUME"),
        ("ENV A=${B#x}", "patterns in variables"),
        ("HEALTHCHECK --interval=1s CMD true", ""),
    ],
)
def test_features_that_need_a_recent_buildah(step, feature):
    assert plan(f"FROM a\n{step}\n").recent == feature


def test_mounts_name_stages_and_images():
    recipe = plan("FROM a AS One\nFROM b\nRUN --mount=from=ONE,target=/a --mount=type=bind,from=c,target=/c true")
    assert sorted(recipe.bases.values()) == ["a", "b", "c"]
    assert "--mount=from=one,target=/a --mount=type=bind,from=localhost/base-" in recipe.text


def test_another_platform_is_noted():
    assert plan("FROM --platform=linux/arm64/v8 a").foreign == "Dockerfile:1: FROM asks for the platform linux/arm64/v8"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "has no FROM"),
        ("RUN a", ":1: RUN cannot come before"),
        ("FROM a\n\nRNU b", ":3: unknown instruction 'RNU'"),
        ("FROM a b", ":1: FROM takes"),
        ("FROM a AS x\nFROM b AS X", ":2: an earlier stage"),
        ("FROM $MISSING", "is empty"),
        ("FROM ${A:?required}", "A: required"),
        ("FROM ${A", "invalid variable"),
        ("FROM a\nRUN <<EOF\nx", ":2: the heredoc has no last line"),
        ("FROM a AS x\nCOPY --from=x a b", "must come before"),
        ("ARG A=xx\n" + "ARG A=$A$A\n" * 64 + "FROM a", "longer than"),
        ("FROM " + "${A:-" * 100, "nested too deeply"),
        (b"FROM a\n\xff", "line 2 is not valid UTF-8"),
        pytest.param(b"#" * 600_000, "larger than", id="large"),
    ],
)
def test_mistakes_name_their_line(text, message):
    with pytest.raises(UsageError, match=message):
        plan(text)


@pytest.mark.parametrize(
    "word",
    [
        *("$A-${A}x$", "'$A'\"$A\"\\$A", "${E:-d}${E-d}${U-d}", "${A:+x}${E:+x}${E+y}", "${U:-${A}}"),
        *("${A#*.}", "${A##*.}", "${A%.*}", "${A%%.*}", "${A/./-}", "${A//./-}", "${A#?}"),
    ],
)
def test_variables_expand_as_in_the_shell(word):
    variables = {"A": "1.22.3", "E": ""}
    done = subprocess.run(["/bin/bash", "-c", f"printf %s {word}"], env=variables, capture_output=True, text=True)
    assert expand(word, variables) == done.stdout


PIECES = ["FROM ", "RUN ", "COPY ", "ARG ", " AS ", "--from=", "--mount=", "<<", "a", "\n", "# escape=", "\\\n"]


@settings(max_examples=60, deadline=None)
@given(st.lists(st.sampled_from([*PIECES, *"${}[]\"'\\`=:-#%/*?!^0²,. "]), max_size=30).map("".join))
def test_any_text_is_read_or_refused(text):
    for read in (lambda: plan(f"FROM a{text}"), lambda: parse_ignore_file("x", text.encode()).matches("a/\udcff")):
        try:
            read()
        except UsageError as error:
            assert error.stable_code == "build.dockerfile"


@pytest.mark.parametrize(
    ("rules", "ignored", "kept"),
    [
        ("*.log", "a.log a.log/b", "d/a.log"),
        ("**/*.log", "a.log d/e/a.log", "alog"),
        ("**.log", "d/a.log", "a"),
        ("/a/../b/\n  c  \n# d\n.", "b b/x c", "a d"),
        ("*/temp*\ntemp?", "d/temporary d/temp/x tempa", "d/e/temp temporary"),
        ("a/**", "a/b a/b/c", "a"),
        ("a/**/z", "a/z a/b/c/z", "az"),
        ("*.md\n!README*.md\nREADME-secret.md", "a.md README-secret.md", "README.md"),
        ("a\n!a/b", "a a/c", "a/b a/b/c"),
        ("[a-c]x\n[^a]y\n\\*\n(a)+", "bx by * (a)+", "dx ay z a"),
        ("*a" * 40 + "b", "", "a" * 200),
    ],
)
def test_dockerignore_follows_dockers_rules(rules, ignored, kept):
    patterns = parse_ignore_file(".dockerignore", rules.encode())
    assert [path for path in f"{ignored} {kept}".split() if patterns.matches(path)] == ignored.split()


@pytest.mark.parametrize("rule", ["[", "!", "[z-a]", "a\\"])
def test_an_invalid_pattern_is_refused(rule):
    with pytest.raises(UsageError, match=r"\.dockerignore:2: invalid pattern"):
        parse_ignore_file(".dockerignore", f"a\n{rule}".encode())


def test_the_output_names_the_step_that_failed():
    recipe, shown, masker = plan("FROM node:22\n\nRUN npm \\\n  ci"), [], Masker()
    masker.hide(["proxy-password"])
    output = BuildOutput("Dockerfile", recipe, "/context", masker, shown.append)
    for line in (
        f"STEP 1/2: FROM {next(iter(recipe.bases))} AS stage-0",
        f"--> Using cache {'a' * 64}",
        "STEP 2/2: RUN npm   ci",
        "\x1b[31merror: proxy-password is wrong\x07",
        'Error: building at STEP "RUN npm   ci": while running runtime: exit status 7',
    ):
        output.add(line)
    assert (shown[:2], output.layers) == (["STEP 1/2: FROM node:22", "--> cached"], ["a" * 11])
    error = output.failure(RunExit(7, None, 0, "exited"), "1Gi")
    assert (error.what, error.stable_code) == ("the build failed at Dockerfile:3 (RUN npm ci)", "build.failed")
    assert error.why.startswith("exit status 7: error: **** is wrong")
    assert "\x07" not in error.why + "".join(shown)


def test_old_surplus_and_orphaned_caches_are_deleted():
    now, half = 1e9, building_cache.NODE_BYTES_MAX // 2
    ages = {"new": 1, "first-build": 60, "removed": 7200, "surplus": 9000, "small": 9999, "old": 15 * 86400}
    states = {app: CacheState(now - age, 0 if app in ("small", "old") else half) for app, age in ages.items()}
    assert unwanted(states, ["new", "surplus", "small", "old"], now, is_full=False) == ["removed", "surplus", "old"]
    assert unwanted(states, None, now, is_full=True) == list(ages)


def test_the_owners_settings_are_translated_for_a_step(tmp_path, monkeypatch):
    for name in ("memory", "programs", "home"):
        (tmp_path / name).mkdir()
    (tmp_path / "ca.pem").write_text("certificate")
    (tmp_path / "npmrc").write_text("registry=http://localhost:4873/\n")
    variables = {
        "https_proxy": "http://me:proxy-password@127.0.0.1:3128",
        "PIP_INDEX_URL": "http://localhost:3141/simple",
        "PIP_CONFIG_FILE": os.devnull,
        "NPM_CONFIG_USERCONFIG": str(tmp_path / "npmrc"),
        "NPM_CONFIG_GLOBALCONFIG": os.devnull,
        "SSL_CERT_FILE": str(tmp_path / "ca.pem"),
        "FREECLOUD_TOKEN": "private",
    }
    monkeypatch.setattr(os, "environ", variables)
    found = load_settings(tmp_path / "memory", tmp_path / "programs", tmp_path / "home")
    step = dict(entry.split("=", 1) for entry in json.loads(f"[{(tmp_path / 'memory/variables').read_text()[:-2]}]"))
    assert step.pop("SSL_CERT_FILE").startswith(f"{MOUNTS}{tmp_path}/memory/files/")
    assert step == {
        "https_proxy": "http://me:proxy-password@10.0.2.2:3128",
        "PIP_INDEX_URL": "http://10.0.2.2:3141/simple",
        "PIP_TRUSTED_HOST": "10.0.2.2",
        "NPM_CONFIG_GLOBALCONFIG": f"{MOUNTS}{tmp_path}/memory/files/npmrc",
    }
    assert (tmp_path / "memory/files/npmrc").read_text() == "registry=http://10.0.2.2:4873/\n"
    assert found.local_ports == (3128, 3141, 4873)
    assert "proxy-password" in found.credentials and "proxy-password" not in str(found.flags)
