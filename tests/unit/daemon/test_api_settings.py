"""The settings `names`, `tls_cert` and `tls_key`, and the origins that links use."""

from pathlib import Path

import pytest

from daemon.config import api_urls
from daemon.config.api_settings import NAMES_MAX, ApiSettings, remember_api_settings
from daemon.config.api_urls import api_origin, machine_addresses
from daemon.config.config import load_config
from mesh.errors import UsageError
from tests.e2e.isolation import ADDRESS, is_apart


def start(home: Path, **flags: str) -> ApiSettings:
    settings = load_config({"home": str(home), **flags}, {}).api
    remember_api_settings(home, settings)
    return settings


def test_names_are_spelled_as_browsers_send_them(tmp_path):
    given = "Cloud.Example.COM., nas:8443,bücher.example,192.0.2.1,[2001:DB8:0::1]:443,nas:8443,"
    expected = ("cloud.example.com", "nas:8443", "xn--bcher-kva.example", "192.0.2.1", "[2001:db8::1]:443")
    assert load_config({"home": tmp_path}, {"FREECLOUD_NAMES": given}).api.names == expected
    (tmp_path / "freecloud.toml").write_text('names = ["a.example", "b.example"]')
    assert start(tmp_path).names == ("a.example", "b.example")


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ('names = "https://a.example"', "without a scheme"),
        ('names = "*.example.com"', "wildcard"),
        ('names = "0.0.0.0"', "wildcard address"),
        ('names = "a.example:0"', "1 to 65535"),
        ('names = "2001:db8::1"', "in brackets"),
        ('names = "a b"', "not a host name"),
        ('names = "1.2.3"', "IPv4"),
        ("names = [1]", "list of host names"),
        (f'names = "{",".join(f"n{number}" for number in range(NAMES_MAX + 1))}"', f"the limit is {NAMES_MAX}"),
        ('tls_key = "key.pem"', "tls_cert is not"),
        ("tls_cert = true", "path of a PEM file"),
        ('tls_cert = "c"\ntls_key = "-----BEGIN PRIVATE KEY----- SECRET"', "path of a PEM file"),
    ],
)
def test_an_invalid_value_is_refused_with_its_cause(tmp_path, line, cause):
    (tmp_path / "freecloud.toml").write_text(line)
    with pytest.raises(UsageError, match=cause) as raised:
        start(tmp_path)
    assert "SECRET" not in str(raised.value)


def test_flags_are_remembered_until_they_are_turned_off(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path.parent)
    assert start(tmp_path, names="a.example", tls_cert="c.pem", tls_key="k.pem").certificate_is_given
    again = start(tmp_path)
    assert (again.certificate, again.key) == (tmp_path.parent / "c.pem", tmp_path.parent / "k.pem")
    assert (again.names, again.certificate_is_given) == (("a.example",), False)
    assert start(tmp_path, tls_cert="both.pem").key is None
    start(tmp_path, tls_key="k.pem")
    assert start(tmp_path, names="off", tls_cert="off") == ApiSettings()
    assert not list(tmp_path.iterdir())


def test_a_relative_path_in_the_file_starts_at_the_home(tmp_path):
    start(tmp_path, tls_cert="/old/c.pem", tls_key="/old/k.pem")
    (tmp_path / "freecloud.toml").write_text('tls_cert = "tls/c.pem"')
    settings = start(tmp_path)
    assert (settings.certificate, settings.key) == (tmp_path / "tls/c.pem", None)


@pytest.mark.parametrize(
    ("http", "flags", "reached_at", "origin"),
    [
        ("127.0.0.1:6780", {}, "localhost:6780", "http://127.0.0.1:6780"),
        ("127.0.0.1:6780", {"names": "proxy.example"}, "", "https://proxy.example"),
        ("127.0.0.1:6780", {"names": "proxy.example:8443"}, "", "https://proxy.example:8443"),
        ("0.0.0.0:6780", {"names": "a.example,b.example"}, "b.example:6780", "https://a.example:6780"),
        ("0.0.0.0:6780", {"names": "a.example:443"}, "", "https://a.example"),
        ("0.0.0.0:6780", {"advertise": "A.example:6700"}, "", "https://a.example:6780"),
        ("192.0.2.1:6780", {"advertise": "127.0.0.1:6700"}, "", "https://192.0.2.1:6780"),
        ("[2001:db8::1]:6780", {}, "", "https://[2001:db8::1]:6780"),
        ("0.0.0.0:6780", {}, "203.0.113.9:16780", "https://203.0.113.9:16780"),
        ("0.0.0.0:6780", {"listen": "192.0.2.5:6700"}, "localhost", "https://192.0.2.5:6780"),
        ("0.0.0.0:6780", {"listen": "[2001:db8::1]:6700"}, "", "https://198.51.100.7:6780"),
        ("0.0.0.0:6780", {}, "0.0.0.0:6780", "https://198.51.100.7:6780"),
        ("[::]:6780", {}, "192.0.2.1:port", "https://198.51.100.7:6780"),
    ],
)
def test_links_use_an_origin_that_other_machines_can_reach(tmp_path, monkeypatch, http, flags, reached_at, origin):
    monkeypatch.setattr(api_urls, "machine_addresses", lambda ipv6: ["198.51.100.7"])  # a double
    addresses = {"http": http, "mesh": flags.get("listen", "127.0.0.1:6700")}
    assert api_origin(load_config({"home": tmp_path, **flags}, {}), addresses, reached_at) == origin


@pytest.mark.integration
def test_the_machines_address_is_found():
    if not is_apart():
        pytest.skip("needs the network namespace of a pytest worker")
    assert machine_addresses(ipv6=True)[0] == ADDRESS
