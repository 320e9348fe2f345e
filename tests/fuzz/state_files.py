"""Small files that a power cut or an editor may have changed. The first line of an input is the file's name."""

from __future__ import annotations

import io
import json
import os
import sys
import tempfile
import zipfile
from contextlib import suppress
from pathlib import Path
from unittest.mock import patch

from cli.meshes import store
from cli.upgrade.source import LEVELS_MODULE, read_source
from daemon.cluster import level_hold
from mesh.errors import DamagedError, UsageError
from scheduler.runtimes.socket_rules import parse_nodes
from scheduler.shares import table

MESH, WHEEL, NODES = "freecloud/meshes/home.json", "a.whl", "nodes"
MESH_FIELDS = dict.fromkeys(("url", "user", "token", "device", "expires_at"), "a") | {"learned_at": 1.5}
HOLD = dict.fromkeys(("previous_version", "machine", "repeat", "undo"), "a") | {"feature_level": 29}
BUILD = {
    "freecloud-9.dist-info/METADATA": 'Requires-Dist: trio>=1,<2\nRequires-Dist: pyarrow; extra == "arrow"\n',
    "daemon/version.py": 'VERSION = "9"\nFEATURE_LEVEL = 99\n',
    LEVELS_MODULE: "MINIMUM_LEVEL = 98\n",
}


def _wheel(files: dict[str, str]) -> bytes:
    with zipfile.ZipFile(content := io.BytesIO(), "w") as wheel:
        for name, text in files.items():
            wheel.writestr(zipfile.ZipInfo(name), text, zipfile.ZIP_DEFLATED)
    return content.getvalue()


DOCUMENTS = (
    *((MESH, MESH_FIELDS | {"endpoints": each}) for each in ([], [{"url": "a", "domain": "", "node": ""}])),
    (MESH, {"endpoints": [{"url": 1}]}),
    *((level_hold.FILE_NAME, HOLD | {"prefixes": each}) for each in ([], ["PREFIX"])),
    *((table.FILE_NAME, [{"path": each, "writable": True, "disks": ["/srv"]}]) for each in ("/srv/a", "a")),
)
EXAMPLES = (
    *(f"{name}\n{json.dumps(document)}".encode() for name, document in DOCUMENTS),
    *(b"a.whl\n" + _wheel(files) for files in (BUILD, {}, BUILD | {"daemon/version.py": ""})),
    b"a.whl\n" + _wheel(BUILD | {LEVELS_MODULE: ""}),
    b"nodes\nn1 7f000001 1 6700 6781\n",
)
WORDS = (b"null", b"[]", b"{}", b"[", b'"', b"e999", b"9" * 400, b"\\u0000", b"\\ud800", b"\x0c\0", b"\x0e\0", b"\1\0")
PARSERS = {
    "cli/meshes/store.py": "path_of load save update _is_saved session_token",
    "cli/upgrade/source.py": "_pack read_source _read_wheel",
    "daemon/cluster/level_hold.py": "forget_foreign_hold add_hold wait_released",
    "scheduler/shares/table.py": "why_absent",
}


def parse(raw: bytes) -> None:
    first, _, content = raw.partition(b"\n")
    if (name := first.decode("latin-1")) == NODES:
        parse_nodes(content)
    if name not in (MESH, WHEEL, level_hold.FILE_NAME, table.FILE_NAME):
        return
    with tempfile.TemporaryDirectory() as folder, suppress(DamagedError, UsageError):
        (path := Path(folder, name)).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.replace(b"PREFIX", os.fsencode(sys.prefix)))
        if name == MESH:
            with patch.dict(os.environ, XDG_CONFIG_HOME=folder):
                assert store.load("home").endpoints
        elif name == WHEEL:
            assert "/" not in read_source(path, Path(folder)).release
        else:
            assert isinstance(level_hold.advertised_level(folder), int)
            assert all(share.path.startswith("/") for share in table.read_shares(Path(folder)))
