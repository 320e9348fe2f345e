"""The SDK and the CLI pack the same files of a folder, with the same modes, and refuse the same folders."""

import io
import json
import os
import re
import subprocess
import sys
import tarfile

import pytest
import yaml

from bench.meshes import scratch
from daemon.apps.images.building_context import ATTRIBUTES
from daemon.apps.source.pack_context import pack_for_containers
from daemon.deploys.views.container_inputs import container_inputs
from mesh.errors import UsageError
from scheduler.service import parse_manifest
from tests.e2e.git_server import ENVIRONMENT

NOBODY = 65534

# Each drops root after its imports, so that permissions apply.
CLI = f"""
import os, sys
from pathlib import Path
from daemon.apps.source.pack import pack
if os.geteuid() == 0:
    os.setuid({NOBODY})
pack(Path(sys.argv[1]), sys.stdout.buffer, Path.cwd(), warn=lambda text: print(text, file=sys.stderr))
"""
SDK = f"""
const {{ selectFiles }} = await import(process.argv[2] + "/node/folder.js");
const {{ pack }} = await import(process.argv[2] + "/source/pack.js");
if (process.geteuid() === 0) process.setuid({NOBODY});
const archive = await pack(await selectFiles(process.argv[1], "."), () => {{}}, new AbortController().signal);
process.stdout.write(new Uint8Array(await archive.arrayBuffer()));
"""

REPOSITORY = r"""
git init -q; mkdir -p app/sub app/closed app/node_modules/x app/env shared
printf '*.log\r\n/app/closed/\nsecret*\n' > .gitignore; echo '*.tmp' > .git/info/exclude
printf '[includeIf "gitdir:top/"]\npath = more\n' > ~/.gitconfig; printf '[core]\nexcludesFile = "~/mine"' > ~/more
echo '*.swp' > ~/mine; echo x > shared/lib.py; touch shared/a.log secret.key
cd app; printf '!keep.log\n/own.txt\n' > .gitignore
touch main.py a.log keep.log tracked.log own.txt a.tmp a.swp .env é.py sub/own.txt sub/a.pyc closed/x env/pyvenv.cfg
git add -f tracked.log own.txt; echo '#!/bin/sh' > run; chmod 744 run; echo '#!/bin/sh' > plain; chmod 655 plain
chmod 0 closed a.log; mkfifo pipe.log
ln -s ../shared shared; ln -s "$PWD/main.py" absolute; ln -s ../secret.key key; ln -s .venv/bin/python python
ln -s gone.log latest; ln -s /absent/.venv/bin/pip pip; mkdir ~/v; touch ~/v/pyvenv.cfg; ln -s ~/v tools
"""
KEPT = ".env .gitignore absolute keep.log main.py own.txt plain run shared/lib.py sub/own.txt tracked.log é.py"
WORK_TREE = """
git init -q ../main; cd ../main; mkdir app; touch app/a.log app/b.log app/main.py; git add .; git commit -qm first
echo '*.log' > .git/info/exclude; git worktree add -q ../top; cd ../top; touch app/c.log
git update-index --split-index; git -c splitIndex.maxPercentChange=100 rm -q --cached app/b.log
"""
APP = "mkdir app; touch app/main.py; "
CASES = {
    "repository": (REPOSITORY, KEPT),
    "work-tree": (WORK_TREE, "a.log main.py"),
    "no-repository": (
        APP + "mkdir -p ~/.config/git; echo a > ~/.config/git/ignore; echo b > .gitignore; echo c > ../.gitignore;"
        "touch app/a app/b app/c lib; ln -s ../lib app/lib",
        "c lib main.py",
    ),
    "ignored-source": (APP + "git init -q; printf 'app/\\n*.map' > .gitignore; touch app/a.map", "main.py"),
    "nested": (
        APP + "git init -q; printf '.env\\nb' > .gitignore; git init -q app/n; touch app/n/.env app/n/b",
        "main.py n/b",
    ),
    "link-outside": (APP + "git init -q; touch ../private; ln -s ../../private app/link", None),
    "deploy-ignore": (
        APP
        + "git init -q; cd app; touch a.md id.pem; git add .; echo '*.md' > .freecloudignore; echo id* > .gitignore",
        ".freecloudignore .gitignore main.py",
    ),
    "lfs-pointer": (
        APP + "printf 'version https://git-lfs.github.com/spec/v1\\noid sha256:%064d\\nsize 1\\n' 0 > app/link",
        None,
    ),
    "empty-submodule": (APP + "mkdir app/link; printf '[submodule \"l\"]\\npath = app/link' > .gitmodules", None),
    "link-hidden": (APP + "touch .private; ln -s ../.private app/link", None),
    "link-broken": (APP + "ln -s absent app/link", None),
    "link-loop": (APP + "ln -s . app/link", None),
    "unreadable-file": (APP + "touch app/link; chmod 0 app/link", None),
    "unreadable-folder": (APP + "mkdir app/link; chmod 0 app/link", None),
    "special-file": (APP + "mkfifo app/link", None),
}


def members(archive: bytes) -> dict[str, tuple[int, bytes]]:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {member.name: (member.mode, member.isfile() and tar.extractfile(member).read()) for member in tar}


@pytest.mark.nightly_except("repository", "work-tree", "link-outside", "unreadable-file")
@pytest.mark.parametrize("case", CASES)
def test_the_sdk_packs_what_the_cli_packs(project, case):
    script, expected = CASES[case]
    with scratch() as folder:
        for name in ("top", "home"):
            (folder / name).mkdir()
        variables = {key: value for key, value in ENVIRONMENT.items() if key != "GIT_CONFIG_GLOBAL"}
        variables |= {"HOME": str(folder / "home"), "LANG": "C.UTF-8"}
        options = {"cwd": folder / "top", "env": variables, "capture_output": True, "timeout": 120, "umask": 0o022}
        made = subprocess.run(["sh", "-ec", script], **options)
        assert made.returncode == 0, made.stderr
        cli = subprocess.run([sys.executable, "-c", CLI, "app"], **options)
        built = os.fspath(project / "node_modules/freecloud-sdk/dist")
        sdk = subprocess.run(["node", "--input-type=module", "--eval", SDK, "app", built], **options)
    if expected is None:
        for done in (cli, sdk):
            assert re.search(rb"(cannot (deploy|read)|denied:) \S*link", done.stderr), done.stderr
        assert (cli.returncode, sdk.returncode) == (1, 1)
    else:
        assert (cli.returncode, sdk.returncode) == (0, 0), (cli.stderr + sdk.stderr).decode()
        assert members(sdk.stdout) == members(cli.stdout)
        assert sorted(members(sdk.stdout)) == expected.split()


SDK_CONTEXT = """
const { selectContext } = await import(process.argv[2] + "/node/context.js");
const { pack } = await import(process.argv[2] + "/source/pack.js");
const inputs = JSON.parse(process.argv[1]);
const selection = await selectContext(process.cwd(), ".", inputs, async () => inputs.sources);
const archive = await pack(selection, () => {}, new AbortController().signal);
process.stdout.write(new Uint8Array(await archive.arrayBuffer()));
"""
CONTEXT = r"""
git init -q; mkdir -p src/empty conf keys data; printf '.env\n*.env\nbuilt\n' > .gitignore
touch .env built id_rsa src/main.py src/prod.env src/a.log conf/site conf/.env conf/b.log keys/a data/big data/seed
printf '\357\273\277**.log\r\n./src/../keys/\ndata\n!data/se[a-f]d\n[!i]d_rsa\n' > .dockerignore
chmod 600 src/main.py; ln -s ../keys/a src/key; ln -s ../.env conf/link; ln -s built latest; touch ../private
"""
BUILD, ALWAYS = "dockerfile: true", ".dockerignore Dockerfile "
CONTEXTS = {
    "all": (BUILD, "COPY . /", "", ALWAYS + ".gitignore built conf/site data/seed src/main.py"),
    "some": (BUILD, "COPY src/*.py latest /", "", ALWAYS + "built src/main.py"),
    "named": (
        BUILD,
        "COPY .env src /",
        "echo '!src/prod.env' >> .dockerignore",
        ALWAYS + ".env src/main.py src/prod.env",
    ),
    "stage": (
        "dockerfile: {path: Dockerfile, context: src, target: first}",
        "COPY a.* /\nFROM scratch\nCOPY . /",
        "",
        "Dockerfile src/a.log",
    ),
    "mounted": ("image: web\nfiles: {conf: /conf, keys: /keys, .env: /env}", "", "", ".env conf/site keys/a"),
    "link-outside": ("image: web\nfiles: {conf: /conf}", "", "ln -s ../../private conf/out", None),
    "bad-pattern": (BUILD, "COPY . /", "echo 'a[' >> .dockerignore", None),
}


@pytest.mark.parametrize("case", CONTEXTS)
def test_the_sdk_packs_what_the_cli_packs_for_a_container(project, case, tmp_path):
    manifest, steps, script, expected = CONTEXTS[case]
    top, dockerfile, cli = tmp_path / "top", f"FROM scratch AS first\n{steps}\n", io.BytesIO()
    top.mkdir()
    (top / "Dockerfile").write_text(dockerfile)
    options = {"cwd": top, "env": ENVIRONMENT, "capture_output": True, "timeout": 120}
    subprocess.run(["sh", "-ec", CONTEXT + script], check=True, **options)
    inputs = container_inputs(parse_manifest(f"name: web\n{manifest}").container, dockerfile)
    built = project / "node_modules/freecloud-sdk/dist"
    sdk = subprocess.run(["node", "--input-type=module", "--eval", SDK_CONTEXT, json.dumps(inputs), built], **options)
    if expected is None:
        with pytest.raises(UsageError):
            pack_for_containers(top, cli, [yaml.safe_load(manifest)], warn=print)
        assert re.search(rb"is outside /|:6: invalid pattern", sdk.stderr), sdk.stderr
        return
    assert sdk.returncode == 0, sdk.stderr.decode()
    pack_for_containers(top, cli, [yaml.safe_load(manifest)], warn=print)
    ours, theirs = members(sdk.stdout), members(cli.getvalue())
    for name in [name for name in theirs if name.endswith(ATTRIBUTES)]:
        assert json.loads(ours.pop(name)[1]) == json.loads(theirs.pop(name)[1])
    assert ours == theirs
    assert {name for name in ours if (top / name).is_file()} == set(expected.split())
