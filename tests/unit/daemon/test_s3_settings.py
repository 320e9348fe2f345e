"""The S3 port's address and URL, and the variables of an app with a bucket."""

from __future__ import annotations

import json
import socket
from contextlib import ExitStack, closing
from dataclasses import asdict
from pathlib import Path

import pytest

from daemon.config import config as config_module
from daemon.config.api_urls import s3_hosts, s3_origin
from daemon.config.config import load_config, split_address
from daemon.config.home import Home
from daemon.config.listeners import TRIES, Listeners, keep_addresses, open_listeners
from daemon.documents.status import Addresses
from daemon.files.s3.keys import KEY_ID, new_key
from daemon.files.s3.variables import bucket_variables
from mesh.errors import FailedError, UsageError
from scheduler.manifest.manifest import BUCKET_VARIABLES
from tests.unit.daemon.test_loaded_modules import AT_START, loaded_by


def start(folder: Path, **flags: str) -> Listeners:
    home = Home(folder)
    home.prepare()
    config = load_config({"home": folder, **dict.fromkeys(("listen", "http", "ingress", "sql"), "0"), **flags}, {})
    listeners = open_listeners(config, home)
    keep_addresses(config, home, listeners.addresses)
    return listeners


def addresses_with(s3: str) -> Addresses:
    return Addresses(
        mesh="192.0.2.5:6700", http="127.0.0.1:6780", ingress="127.0.0.1:6781", sql="127.0.0.1:6754", s3=s3
    )


@pytest.fixture
def usual(monkeypatch: pytest.MonkeyPatch) -> int:
    """Move the default to a port that no node of another test has."""
    monkeypatch.setitem(config_module.DEFAULT_ADDRESS, "s3", "127.0.0.1:12790")
    return 12790


def test_the_default_port_steps_aside_and_is_remembered(tmp_path: Path, usual: int) -> None:
    with socket.create_server(("127.0.0.1", usual)), closing(start(tmp_path)) as first:
        assert first.notices == (f"port {usual} is in use, so s3 listens on {usual + 1}",)
        with pytest.raises(FailedError, match="already in use"):
            start(tmp_path / "other", s3=str(usual))
    with closing(start(tmp_path)) as again:
        assert (again.addresses["s3"], again.notices) == (f"127.0.0.1:{usual + 1}", ())
        assert again.s3.getsockname()[1] == usual + 1


def test_nodes_that_are_numbered_from_the_default_port_still_start(tmp_path: Path, usual: int) -> None:
    with ExitStack() as running:
        for port in range(usual, usual + 3):
            node = running.enter_context(closing(start(tmp_path / str(port), http=str(port))))
            assert split_address(node.addresses["s3"])[1] >= usual + TRIES


def test_the_address_comes_from_a_flag_a_variable_or_the_file(tmp_path: Path) -> None:
    (tmp_path / "freecloud.toml").write_text('s3 = "0.0.0.0:9000"')
    assert load_config({"home": tmp_path}, {}).s3 == "0.0.0.0:9000"
    assert load_config({"home": tmp_path}, {"FREECLOUD_S3": "9001"}).s3 == "127.0.0.1:9001"
    assert load_config({"home": tmp_path, "s3": "[::]:9002"}, {"FREECLOUD_S3": "9001"}).s3 == "[::]:9002"


@pytest.mark.parametrize(
    ("address", "flags", "reached_at", "origin"),
    [
        ("127.0.0.1:6790", {"names": "cloud.example.com"}, "", "http://127.0.0.1:6790"),
        ("127.0.0.1:6790", {"s3_url": " HTTPS://S3.Example.com:443/ "}, "", "https://s3.example.com"),
        ("0.0.0.0:6790", {"names": "cloud.example.com:8443"}, "", "https://cloud.example.com:6790"),
        ("0.0.0.0:443", {"advertise": "198.51.100.7:6700"}, "", "https://198.51.100.7"),
        ("0.0.0.0:6790", {}, "laptop.local:6780", "https://laptop.local:6790"),
        ("0.0.0.0:6790", {}, "localhost", "https://192.0.2.5:6790"),
        ("[2001:db8::1]:6790", {"advertise": "198.51.100.7:6700"}, "", "https://[2001:db8::1]:6790"),
    ],
)
def test_the_endpoint(tmp_path: Path, address: str, flags: dict[str, str], reached_at: str, origin: str) -> None:
    assert s3_origin(load_config({"home": tmp_path, **flags}, {}), addresses_with(address), reached_at) == origin


def test_the_certificate_must_name_the_hosts_of_the_port(tmp_path: Path) -> None:
    config = load_config({"home": tmp_path, "s3_url": "https://s3.example.com:9000"}, {})
    assert s3_hosts(config, addresses_with("192.0.2.9:6790")) == ["s3.example.com", "192.0.2.9"]
    assert s3_hosts(config, addresses_with("127.0.0.1:6790")) == []


@pytest.mark.parametrize("url", ["s3.example.com", "ftp://a", "https://a/path", "https://u:hunter2@a", "https://a:0"])
def test_an_unusable_url_is_refused(tmp_path: Path, url: str) -> None:
    with pytest.raises(UsageError, match="s3_url") as refused:
        load_config({"home": tmp_path, "s3_url": url}, {})
    assert "hunter2" not in str(refused.value)


def test_the_url_is_remembered_until_it_is_turned_off(tmp_path: Path) -> None:
    start(tmp_path, s3="0", s3_url="https://s3.example.com").close()
    assert load_config({"home": tmp_path}, {}).api.s3_url == "https://s3.example.com"
    start(tmp_path, s3="0", s3_url="off").close()
    assert load_config({"home": tmp_path}, {}).api.s3_url == ""


def test_an_app_gets_a_local_endpoint_and_a_public_one_if_there_is_one(tmp_path: Path) -> None:
    key, config = new_key("", ["uploads"], app="shop"), load_config({"home": tmp_path}, {})
    assert KEY_ID.fullmatch(key.access_key_id)
    assert key.secret not in repr(key)
    local = bucket_variables(json.dumps(asdict(key)), config, addresses_with("127.0.0.1:6790"))
    assert tuple(local) == BUCKET_VARIABLES
    public = bucket_variables(json.dumps(asdict(key)), config, addresses_with("0.0.0.0:6790"))
    assert public == local | {"FREECLOUD_S3_URL": "https://192.0.2.5:6790"}


def test_a_fresh_node_has_not_imported_the_s3_application() -> None:
    assert not loaded_by(AT_START) & {"storage.s3.app", "daemon.files.s3.port", "daemon.files.s3.keys"}
