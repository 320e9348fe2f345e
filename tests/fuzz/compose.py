"""A compose file and its `.env`, separated by a NUL, in a folder with the files that the samples name."""

from __future__ import annotations

import random
import re

from daemon.apps.compose.loading import load
from daemon.apps.compose.plan import Facts, FolderUse
from daemon.apps.compose.problems import ComposeError
from daemon.apps.compose.translation import translate
from daemon.apps.compose.volumes import mounted
from mesh.errors import UsageError
from scheduler.images.config import ImageConfig
from scheduler.manifest.flat_yaml import flatten, unflatten
from scheduler.manifest.manifest_reader import parse as parse_manifest
from tests.unit.compose.samples import EVERY_KEY, MERGED, VARIABLES, service, source_of
from tests.unit.compose.test_loading import REFUSED

FILES = {**EVERY_KEY, **MERGED, **VARIABLES, "app.db": "", "empty/": ""}
del FILES["compose.override.yaml"]
ENV = f"\0{EVERY_KEY['.env']}{VARIABLES['.env']}"
EXTERNAL = "volumes: {a: {external: {name: blog_c}}, b: {external: true, x-freecloud: {size: 2Gi}}}"
EXAMPLES = (
    *((project["compose.yaml"] + ENV).encode() for project in (EVERY_KEY, MERGED, VARIABLES)),
    (service("env_file: [.env, {path: .env, format: raw}]") + ENV + VARIABLES["app.env"]).encode(),
    service(
        "command: a `b` $$(c) \\d 2>e\nvolumes: [./web:/a, ./empty:/b]\nx-freecloud: {job: true, uses: a}"
    ).encode(),
    *(service(f"build: .\npull_policy: {policy}").encode() for policy in ("never", "daily", "often")),
    service("build: {dockerfile_inline: FROM a}\nrestart: 'no'\nmem_reservation: 64m").encode(),
    service("build: ./empty\nrestart: never\nulimits: {nofile: {soft: 8, hard: -1}, nproc: 9, core: null}").encode(),
    service("ulimits: {nofile: many}").encode(),
    *(service(keys).encode() for keys, _ in REFUSED),
    (service("volumes: ['a:/a', 'b:/b', ./site.conf:/c]") + EXTERNAL).encode(),
)
WORDS = (
    b"${", b"}", b":-", b":?", b":+", b"$$", b"&a ", b"*a", b"<<: ", b"!reset ", b"!override ", b"!!str ", b"---\n",
    b"[", b"]", b"{", b"'", b'"', b"\\", b"\t", b"/udp", b":ro", b"../", b"\xff", b"\xff\xfe", b"\\0", b"\\ud800",
)  # fmt: skip
VALUES = (
    b"null", b"[]", b"{}", b"''", b"[[a]]", b"[null]", b"{a: b}", b"{a: {b: [c]}}", b"[{a: b}]", b"0", b"-1", b"true",
    b"9" * 30, b"1e999", b"/", b".", b"..", b"./web", b"./app.db", b"'${TAG}'", b"'${X:?}'", b"!reset ''", b"web",
    b"[web]", b"{name: a}", b"{external: true}", b"{kind: worker}", b"{name: null}", b"{image: null}", b"{uses: [[]]}",
    b"{volumes: {a: /a}, mounts: {/b: c/d}}", b"{secrets: [A]}", b"/dev/a", b"/a.conf:/a.conf", b"C:\\a:/a",
)  # fmt: skip
KEYS = (b"x-freecloud", b"extends", b"external", b"driver", b"name", b"command", b"profiles", b"file", b"include")
PARSERS = {
    f"daemon/apps/compose/{name}.py": ""
    for name in ("yaml_text", "interpolation", "dotenv", "merging", "values", "files", "settings", "mounts")
}
IMAGE = ImageConfig("amd64", command=("serve",), volumes=("/data", "relative", "/"))

_VALUE = re.compile(rb"(?<=: ).*|(?<=- ).*|(?<=[ \[])[^\s,\[\]{}]+(?=[,\]}])")
_KEY = re.compile(rb"[a-z_]+(?=:\s)")


def reshape(raw: bytes, rng: random.Random) -> bytes:
    """Replace a value or a key, so that the file stays valid YAML and reaches the readers of the keys."""
    pattern, others = rng.choice([(_VALUE, VALUES), (_VALUE, VALUES), (_KEY, KEYS)])
    found = list(pattern.finditer(raw))
    if not found:
        return raw
    old, new = rng.choice(found), rng.choice(others) if rng.random() < 0.6 else rng.choice(found)[0]
    return raw[: old.start()] + new + raw[old.end() :]


def parse(raw: bytes) -> None:
    text, _, variables = raw.partition(b"\0")
    try:
        project = load(source_of({**FILES, "compose.yaml": text, ".env": variables}))
        images, folders = dict.fromkeys(project.services, IMAGE), {"web": FolderUse.IMPORT}
        apps = translate(project, Facts(images, folders=folders)).apps
    except ComposeError as error:
        assert error.problems and all(each.place.line > 0 and str(each).isprintable() for each in error.problems)
        return
    except UsageError as error:
        assert "project name" in error.what
        return
    volumes: dict[str, set[str]] = {}
    for app in apps:
        assert parse_manifest(unflatten(app.app, flatten(app.text))) == app.manifest
        for owner, name in mounted(app.manifest).values():
            volumes.setdefault(owner, set()).add(name)
    again = translate(project, Facts(images, volumes, {app.app: app.manifest for app in apps}))
    assert [app.text for app in again.apps] == [app.text for app in apps]
