"""`packages` and `versions`: reading them, choosing versions, and keeping environments."""

from __future__ import annotations

import os
import subprocess
import time
from types import SimpleNamespace

import pytest

from daemon.apps.packages.choice import candidates
from daemon.apps.packages.locks import FetchLock, Locks, key_prefix
from mesh.errors import ManifestError, RefusedError
from scheduler.agent.replica_files import Built, write_built
from scheduler.agent.runner import folders_under
from scheduler.builds import store
from scheduler.builds.toolchain import load_toolchain
from scheduler.manifest.manifest import decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.version_ranges import conda_range, in_range, parse_version
from scheduler.planning.interpreters import needed_programs

APP = "name: web\ncommand: node app.js\n"


def test_both_keys_are_read_as_written_and_stored():
    text = (
        'packages: [FFmpeg, ruby=3.3, "php >=8.1, <9", jq==1.7.1, r-base 4.*]\nversions: {python: 3.10, nodejs: 20|22}'
    )
    packages = decode_manifest(encode_manifest(parse(APP + text))).packages
    listed = {"ffmpeg": "*", "ruby": "3.3", "php": ">=8.1,<9", "jq": "==1.7.1", "r-base": "4.*"}
    assert (dict(packages.listed), dict(packages.versions)) == (listed, {"python": "3.10", "nodejs": "20|22"})


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("packages: ffmpeg", "must be a list"),
        ("packages: [bioconda::samtools]", "only from conda-forge"),
        ("packages: ['https://example.test/a-1-0.conda']", "only from conda-forge"),
        ("packages: ['a[channel=other]']", "only from conda-forge"),
        ("packages: [python>=3.12,<3.14]", "quote a range"),
        ("packages: [python=latest]", "'=latest' is not a version"),
        ("packages: [python@3.13]", "NAME=VERSION"),
        ("packages: [jq, jq=1]", "listed twice"),
        ("versions: {node: 22}", "did you mean 'nodejs'"),
        ("versions: {nodejs: ^22}", "'^22' is not a version"),
        ("{name: web, command: x,\n\n packages: [go], versions: {go: 1.22}}", "both packages and versions"),
        ("generated_secrets: [PORT]", "reserved"),
    ],
)
def test_a_mistake_is_named_with_its_line(text, message):
    with pytest.raises(ManifestError) as refused:
        parse(text if text.startswith("{") else APP + text)
    assert refused.value.line == 3
    assert message in str(refused.value)


def test_a_node_need_not_have_what_it_can_download():
    assert needed_programs(parse(APP + "versions: {python: 3.13}")) == (("node", "command"),)
    assert needed_programs(parse(APP + "versions: {nodejs: '*'}")) == ()
    assert needed_programs(parse(APP + "packages: [nodejs]")) == ()


@pytest.mark.parametrize(
    "wanted",
    ["*", "3.1", "3.13", "3.13.*", "==3.13", "==3.13.*", ">3.12", "<=3.12", ">=3.9,<3.13,!=3.12", "3.1|>=3.13.1"],
)
def test_ranges_mean_the_same_to_the_solver(wanted):
    from rattler import Version, VersionSpec

    for version in ("3.1.4", "3.9.0", "3.12", "3.12.0", "3.12.7", "3.13.0", "3.13.1", "4.0"):
        assert in_range(parse_version(version), wanted) == VersionSpec(conda_range(wanted)).matches(Version(version))


PYTHONS = ["3.9.20", "3.10.4", "3.10.15", "3.12.1", "3.12.8", "3.13.2", "3.14.0"]
NODES = ["18.20.0", "20.19.0", "21.7.0", "22.1.0", "22.20.0", "23.1.0", "24.3.0"]


@pytest.mark.parametrize(
    ("language", "wanted", "available", "best"),
    [
        ("python", ">=3.13", PYTHONS, "3.13.2"),
        ("python", ">=3.8", PYTHONS, "3.12.8"),
        ("python", "<3.11", PYTHONS, "3.10.15"),
        ("python", "3.10.4", PYTHONS, "3.10.4"),
        ("python", "3.10.5", PYTHONS, "3.10.15"),
        ("python", "3.11", PYTHONS, "3.12.8"),
        ("python", ">=3.20", PYTHONS, "3.14.0"),
        ("nodejs", "*", NODES, "22.20.0"),
        ("nodejs", ">=23", NODES, "24.3.0"),
        ("nodejs", "21", NODES, "21.7.0"),
        ("nodejs", "14", NODES, "18.20.0"),
        ("go", ">=1.21", ["1.21.3", "1.25.1", "1.22.0"], "1.25.1"),
    ],
)
def test_the_best_version_for_a_range(language, wanted, available, best):
    assert candidates(language, wanted, map(parse_version, available))[0] == parse_version(best)


def test_activation_extends_the_path_and_yields_to_the_apps_variables(tmp_path):
    scripts = tmp_path / "env/etc/conda/activate.d"
    scripts.mkdir(parents=True)
    (scripts / "a.sh").write_text('set -eu\nset -- other\nexport A=1 MINE=no PATH="/gems:$PATH"\nread x || return 0\n')
    tools = load_toolchain(tmp_path, "env")
    command = tools.activated(["sh", "-c", 'echo "$A $MINE $PATH $0"; cat', "two words"])
    variables = dict(tools.variables) | {"PATH": "/usr/bin:/bin", "MINE": "$(it's)\n"}
    done = subprocess.run(command, env=variables, input="input", text=True, capture_output=True, check=True)
    assert done.stdout == "1 $(it's)\n /gems:/usr/bin:/bin two words\ninput"


def test_an_environment_is_deleted_a_day_after_its_last_build(tmp_path):
    folders = folders_under(tmp_path)
    for name in ("running", "kept", "removed", "failed", ".new-1", ".index"):
        (folders.packages / name).mkdir(parents=True)
        if name != "failed":
            os.utime(folders.packages / name, (0, time.time() - 2 * store.UNUSED_PACKAGES_S_MAX))
    records = {"running": "apps/old-1", "kept": "builds/web/results/k", "removed": "builds/gone/results/k"}
    for name, place in records.items():
        (tmp_path / place).mkdir(parents=True)
        write_built(tmp_path / place, Built(name, "k", packages=name))
    store.discard_unused(folders, {"web"}, {"building"})
    assert len(list(folders.packages.iterdir())) == 6
    store.discard_unused(folders, {"web"}, ())
    assert {path.name for path in folders.packages.iterdir()} == {"running", "kept", "failed", ".index"}


async def test_an_untrusted_node_gets_only_the_locks_of_its_own_replicas():
    manifest = parse(APP + "versions: {python: 3.13}")
    locks = {f"{key_prefix(manifest.packages)} linux-64 python": "the lock"}
    ledger = SimpleNamespace(state=SimpleNamespace(packages=SimpleNamespace(locks=locks)))
    assigned = {"far": [(SimpleNamespace(replica_id="web-1"), manifest)], "other": []}
    serve = Locks(ledger, None, assigned.get).serve
    assert await serve(SimpleNamespace(node_id="far"), FetchLock("web-1", "linux-64", ("go", "python"))) == "the lock"
    for node_id, *request in [
        ("other", "web-1", "linux-64", ("python",)),
        ("far", "web-2", "linux-64", ("python",)),
        ("far", "web-1", "../linux-64", ("python",)),
        ("far", "web-1", "linux-64", ("go",)),
    ]:
        with pytest.raises(RefusedError):
            await serve(SimpleNamespace(node_id=node_id), FetchLock(*request))
