"""A project without an app.yaml. Its files are separated by NULs, and the first line of each is its path."""

from __future__ import annotations

import random
import re
from contextlib import suppress

from daemon.apps.detection.container_app import ComposeFound
from daemon.apps.detection.data_volumes import may_get_volumes, with_data_volumes
from daemon.apps.detection.detect import detect
from daemon.apps.detection.env_example import read_example
from daemon.apps.detection.project import Project
from mesh.errors import ManifestError, UsageError
from scheduler.manifest.manifest_reader import parse as parse_manifest

EXAMPLES = (
    b"Procfile\nweb: gunicorn app:app\nworker: python work.py\0requirements.txt\nflask\nredis\0.env.example\nA=b",
    b'client/package.json\n{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "5"}}\0client/index.html\n'
    b'\0server/package.json\n{"scripts": {"start": "node index.js"}, "dependencies": {"mongoose": "8"}}',
    b"Dockerfile\nFROM python\nWORKDIR /app\nENV DB=data/a.db\nCOPY . .\nVOLUME /up\0db.py\nsqlite3.connect(env['DB'])",
)
WORDS = (
    b"\n", b"\0", b'"', b"'", b"`", b"\\", b"{", b"}", b"[", b"]", b"(", b"$", b"${", b" && ", b";", b"../", b"/",
    b"cd ", b"npm run ", b"--prefix ", b"http://localhost:", b"\\ud800", b"\\u0000", b"\x1b", "²".encode(), b"9" * 30,
)  # fmt: skip
VALUES = (b"null", b"[]", b"{}", b'""', b"0", b"true", b"[[1]]", b"[null]", b'{"a": 1}', b'"\'"', b'".."', b"1e999")
PARSERS = {f"daemon/apps/detection/{name}.py": "" for name in ("entry_points", "parts", "procfile", "script_steps")}

_VALUE = re.compile(rb'"(?:[^"\\\0]|\\.)*"(?!:)|\{[^{}\0]*\}|\[[^\[\]\0]*\]|(?<=[=:] )[^\n\0]+')


def reshape(raw: bytes, rng: random.Random) -> bytes:
    """Replace a value, or add a word to it, so that a JSON, TOML or YAML file mostly stays valid."""
    if not (found := list(_VALUE.finditer(raw))):
        return raw
    old = rng.choice(found)
    at = rng.randrange(len(old[0]))
    new = rng.choice((rng.choice(VALUES), rng.choice(found)[0], old[0][:at] + rng.choice(WORDS[2:]) + old[0][at:]))
    return raw[: old.start()] + new + raw[old.end() :]


def parse(raw: bytes) -> None:
    """Check that detection refuses the project, or writes a manifest that is valid YAML."""
    files = (each.partition("\n") for each in raw.decode(errors="replace").split("\0"))
    texts = {path: text for path, _, text in files if len(path) < 256 and not {"", ".", ".."} & {*path.split("/")}}
    read_example(texts.get(".env.example", ""))
    try:
        found = detect("shop", texts, texts, group=("worker",))
    except UsageError, ComposeFound:
        return
    assert found["manifest"] and not found["wanted"]
    try:
        manifest = parse_manifest(found["manifest"])
    except ManifestError as error:  # the project's own mistake, such as a command that is too long
        assert "YAML" not in error.what, found["manifest"]
        return
    assert manifest.name == "shop"
    if may_get_volumes(manifest):
        with suppress(UsageError):
            with_data_volumes(Project(texts, texts), manifest, {}, 1)
