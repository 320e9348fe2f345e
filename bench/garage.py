"""A local Garage cluster for comparison: three nodes, three copies, and otherwise default settings."""

from __future__ import annotations

import secrets
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from bench.etcd import free_port
from bench.meshes import moment
from bench.object_load import REGION, Connection, Load
from bench.object_stores import BUCKET, Store
from bench.samples import NotMeasuredError
from tests.e2e.garage import BINARY, CONFIG

NODES = 3


@contextmanager
def garage_cluster(folder: Path, key: str) -> Iterator[Store]:
    """Run the cluster. The `key` is ID:SECRET in Garage's format."""
    if not BINARY.exists():
        raise NotMeasuredError("Garage is not installed; run `tests/system-packages.sh nightly`")
    secret, ports = secrets.token_hex(32), [free_port() for _ in range(NODES)]
    configs = [_configure(folder / str(port), port, secret) for port in ports]
    with ExitStack() as stack:
        for config in configs:
            quiet = subprocess.DEVNULL
            process = subprocess.Popen([BINARY, "-c", config, "server"], env={"RUST_LOG": "warn"}, stderr=quiet)
            stack.callback(process.wait)
            stack.callback(process.kill)
        moment("Garage to start", lambda: all(_command(config, "status").returncode == 0 for config in configs))
        _form(configs, key)
        address = f"127.0.0.1:{ports[0]}"
        load = Load(address, "PUT", "", 0, key=key)
        moment("Garage to take an object", lambda: Connection(load).ask("PUT", f"/{BUCKET}/first", b"content") == 200)
        yield Store(lambda: address, f"/{BUCKET}/", key)


def _configure(folder: Path, port: int, secret: str) -> Path:
    folder.mkdir(parents=True)
    text = CONFIG.format(folder=folder, port=port, rpc_port=free_port(), secret=secret)
    text = text.replace("replication_factor = 1", f"replication_factor = {NODES}")
    (folder / "garage.toml").write_text(text.replace('s3_region = "garage"', f's3_region = "{REGION}"'))
    return folder / "garage.toml"


def _form(configs: list[Path], key: str) -> None:
    def run(*words: str, config: Path = configs[0]) -> str:
        done = _command(config, *words)
        if done.returncode:
            raise NotMeasuredError(f"garage {words[0]} failed: {done.stderr.strip()[-400:]}")
        return done.stdout.strip()

    for number, config in enumerate(configs):
        node = run("node", "id", "-q", config=config)
        if number:
            run("node", "connect", node)
        run("layout", "assign", "-z", f"zone{number}", "-c", "100G", node.partition("@")[0])
    run("layout", "apply", "--version", "1")
    moment("Garage to make a bucket", lambda: _command(configs[0], "bucket", "create", BUCKET).returncode == 0)
    key_id, _, secret = key.partition(":")
    run("key", "import", "--yes", key_id, secret)
    run("bucket", "allow", "--read", "--write", BUCKET, "--key", key_id)


def _command(config: Path, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([BINARY, "-c", config, *words], capture_output=True, text=True, env={}, timeout=60)
