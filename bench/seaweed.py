"""A local SeaweedFS for comparison: a master, an S3 filer, and three volume servers that each store every object."""

from __future__ import annotations

import json
import subprocess
from contextlib import ExitStack
from pathlib import Path

from bench.etcd import free_port
from bench.installed import packages
from bench.machine import ROOT
from bench.meshes import moment
from bench.object_load import Connection, Load

REQUIREMENTS = ROOT / "bench" / "seaweed.txt"
VOLUMES = 3
BUCKET = "bench"


class SeaweedCluster:
    """Runs while the context does. With a `key` (ID:SECRET) it checks signatures."""

    def __init__(self, folder: Path, key: str = "") -> None:
        self._key = key
        self._program = str(packages("seaweed", REQUIREMENTS) / "bin" / "weed")
        self._folder = folder
        self._stack = ExitStack()
        self.processes: list[subprocess.Popen[bytes]] = []
        self.address = ""

    def __enter__(self) -> SeaweedCluster:
        port = self._start(
            "master", "-mdir={folder}", "-volumeSizeLimitMB=1024", "-telemetry=false", "-defaultReplication=002"
        )
        master = f"127.0.0.1:{port}"
        for _ in range(VOLUMES):
            self._start("volume", "-dir={folder}", f"-master={master}", "-max=20")
        port = _port()
        self._start(
            "filer", f"-master={master}", "-defaultReplicaPlacement=002", "-s3", f"-s3.port={port}", *self._identity()
        )
        self.address = f"127.0.0.1:{port}"
        try:
            moment("SeaweedFS to take an object", self._takes_objects)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for process in reversed(self.processes):
            process.kill()
            process.wait()

    def _start(self, what: str, *flags: str) -> int:
        port = _port()
        folder = self._folder / f"{what}{len(self.processes)}"
        folder.mkdir(parents=True)
        words = [flag.format(folder=folder) for flag in flags]
        command = [self._program, "-logtostderr=false", f"-logdir={folder}", what, "-ip=127.0.0.1", f"-port={port}"]
        quiet = subprocess.DEVNULL
        self.processes.append(subprocess.Popen([*command, *words], cwd=folder, stdout=quiet, stderr=quiet))
        return port

    def _identity(self) -> list[str]:
        if not self._key:
            return []
        key_id, _, secret = self._key.partition(":")
        user = {"name": "bench", "credentials": [{"accessKey": key_id, "secretKey": secret}], "actions": ["Admin"]}
        (path := self._folder / "s3.json").write_text(json.dumps({"identities": [user]}))
        return [f"-s3.config={path}"]

    def _takes_objects(self) -> bool:
        connection = Connection(Load(self.address, "PUT", "", 0, key=self._key))
        connection.ask("PUT", f"/{BUCKET}")
        return connection.ask("PUT", f"/{BUCKET}/first", b"content") == 200


def _port() -> int:
    """One that has another 10,000 above it, where gRPC listens."""
    while (port := free_port()) > 55_000:
        continue
    return port
