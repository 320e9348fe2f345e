"""The settings `expose` and `inside`, what the owner is told about them, and the host in an app's URLs."""

from types import SimpleNamespace

import pytest

from cli.main import main
from daemon.config import api_urls
from daemon.config.config import load_config
from daemon.config.exposure import exposure_of, inside_networks, is_ingress_open, setting_notices
from daemon.config.network_settings import remember_network_settings
from daemon.edge.gateway import exposure
from daemon.edge.gateway.settings import gateway_notices
from mesh.errors import UsageError
from mesh.http.proxies import is_within

URL = "https://gw.example.com"
LOCAL, OFFICE, LAN = "127.0.0.1", "203.0.113.7", "192.168.213.77"
ADDRESSES = {"mesh": "127.0.0.1:6700", "http": "127.0.0.1:6780", "ingress": "127.0.0.1:6781", "sql": "127.0.0.1:6754"}


def start(home, environment=None, **flags):
    config = load_config({"home": home, **flags}, environment or {})
    remember_network_settings(home, config.network)
    return config


def inside_of(config):
    """Return those of this machine, an office and a LAN that are inside, or None if the node treats all alike."""
    networks = inside_networks(config)
    return None if networks is None else [each for each in (LOCAL, OFFICE, LAN) if is_within(each, networks)]


@pytest.mark.parametrize(
    ("flags", "inside", "reported", "notice"),
    [
        ({}, [LOCAL, LAN], "public", ""),
        ({"expose": "all"}, None, "all", ""),
        ({"inside": "private, 203.0.113.9/24"}, [LOCAL, OFFICE, LAN], "public", ""),
        ({"inside": "::ffff:203.0.113.0/120"}, [OFFICE], "public", "this machine is outside"),
        ({"inside": "none"}, [], "public", ""),
        ({"trusted_proxies": f"{LOCAL},{LAN}"}, [LOCAL], "public", ""),
        ({"trusted_proxies": "192.168.0.0/16", "inside": f"private,{LAN}"}, [LOCAL, LAN], "public", ""),
        ({"trusted_proxies": "192.168.0.0/16"}, [LOCAL], "public", ""),
        ({"trusted_proxies": "192.168.0.0/16", "inside": "private,192.168.213.0/24"}, [LOCAL, LAN], "public", ""),
        ({"trusted_proxies": "192.168.213.64/28", "inside": "private,192.168.213.0/24"}, [LOCAL], "public", ""),
        ({"inside": "private,not:127.0.0.1"}, [LAN], "public", ""),
        ({"inside": f"private,{LAN},not:192.168.0.0/16,not:::1"}, [LOCAL], "public", ""),
        ({"expose": "all", "inside": "private"}, None, "all", "affects only apps with `http.allow`"),
        ({"public_url": URL, "expose": "public"}, None, "", ""),
        ({"public_url": URL, "expose": "all"}, None, "", "no effect on a gateway"),
        ({"public_url": URL, "inside": "private"}, [LOCAL, LAN], "public", ""),
    ],
)
def test_the_settings_decide_who_is_inside_and_are_remembered(tmp_path, flags, inside, reported, notice):
    for config in (start(tmp_path, **flags), start(tmp_path)):
        assert (inside_of(config), exposure_of(config)) == (inside, reported)
        assert [notice in each for each in setting_notices(config, ADDRESSES)] == [True] * bool(notice)
    cleared = dict.fromkeys(("expose", "inside", "public_url", "trusted_proxies"), "off")
    assert inside_of(start(tmp_path, **cleared)) == [LOCAL, LAN]


def test_the_environment_and_the_file_set_them_too(tmp_path):
    (tmp_path / "freecloud.toml").write_text('expose = "public"\ninside = ["203.0.113.0/24"]')
    assert inside_of(start(tmp_path)) == [OFFICE]
    assert inside_of(start(tmp_path, {"FREECLOUD_INSIDE": "private"})) == [LOCAL, LAN]
    assert exposure_of(start(tmp_path, {"FREECLOUD_EXPOSE": "all"})) == "all"


@pytest.mark.parametrize("value", ["not:10.0.0.1", "private,not:", "private,not:router"])
def test_an_exception_needs_an_address_and_a_rule(tmp_path, value):
    with pytest.raises(UsageError, match=r"invalid .*inside"):
        start(tmp_path, inside=value)


@pytest.mark.integration
@pytest.mark.parametrize(("name", "value"), [("expose", "private"), ("inside", "lan"), ("inside", "none,10.0.0.1")])
def test_a_bad_value_is_refused_also_before_a_login_over_ssh(tmp_path, capsys, name, value):
    with pytest.raises(UsageError, match=f"invalid .*{name}"):
        start(tmp_path, **{name: value})
    assert main(["nodes", "add", "--ssh", "root@127.0.0.1", f"--{name}", value, "--home", str(tmp_path)]) == 2
    assert value.partition(",")[0] in capsys.readouterr().err


def test_https_and_a_proxy_open_an_ingress_on_loopback(tmp_path):
    assert not is_ingress_open(start(tmp_path), ADDRESSES)
    assert is_ingress_open(start(tmp_path), ADDRESSES | {"https": "[::]:443"})
    assert is_ingress_open(start(tmp_path, trusted_proxies="127.0.0.1"), ADDRESSES)


@pytest.mark.parametrize(
    ("record", "found"),
    [
        ({}, [("b", True)]),
        ({"expose": "public"}, [("b", False)]),
        ({"ingress_address": "127.0.0.1:6781"}, []),
        ({"ingress_address": "127.0.0.1:6781", "is_ingress_open": True}, [("b", True)]),
    ],
)
def test_another_nodes_ingress_is_known_from_its_record(tmp_path, monkeypatch, record, found):
    fields = {"ingress_address": "0.0.0.0:80", "expose": "", "is_ingress_open": False} | record
    monkeypatch.setattr(exposure, "observed", lambda core, node_id: SimpleNamespace(record=SimpleNamespace(**fields)))
    monkeypatch.setattr(exposure, "gateway_url", lambda state, node_id: URL * (node_id == "gateway"))
    members = {name: SimpleNamespace(node_id=name, name=name, trusted=True) for name in ("a", "b", "gateway")}
    state = SimpleNamespace(active_members=lambda: members)
    core = SimpleNamespace(
        ledger=SimpleNamespace(state=state),
        config=start(tmp_path),
        identity=SimpleNamespace(node_id="a"),
        addresses=ADDRESSES,
    )
    assert exposure.open_ingresses(core) == found


@pytest.mark.parametrize(
    ("addresses", "flags", "reached_at", "host"),
    [
        ({"ingress": "192.168.1.5:80"}, {}, "box:6780", "192.168.1.5"),
        ({}, {"expose": "all"}, "", "198.51.100.7"),
        ({}, {}, "box.example:6780", "box.example"),
        ({}, {}, "0.0.0.0:6780", "127.0.0.1"),
        ({}, {}, "[2001:db8::1]:6780", "127.0.0.1"),
        ({"ingress": "[::]:80"}, {}, "[2001:db8::1]:6780", "[2001:db8::1]"),
        ({"mesh": "192.168.1.5:6700"}, {}, "", "192.168.1.5"),
        ({"mesh": "0.0.0.0:6700"}, {"advertise": "node1:6700"}, "", "node1"),
        ({"http": "0.0.0.0:6780"}, {"names": "localhost:6780"}, "", "localhost"),
        ({}, {}, "", "127.0.0.1"),  # from its public address, the machine itself is outside
    ],
)
def test_an_apps_url_has_no_wildcard_address(tmp_path, monkeypatch, addresses, flags, reached_at, host):
    monkeypatch.setattr(api_urls, "machine_addresses", lambda ipv6: ["198.51.100.7"])
    listening = ADDRESSES | {"ingress": "0.0.0.0:80"} | addresses
    assert api_urls.ingress_address(start(tmp_path, **flags), listening, reached_at, is_private=True) == f"{host}:80"


def test_a_gateways_proxy_is_not_sent_to_a_wildcard_address(tmp_path):
    notices = gateway_notices(start(tmp_path, public_url=URL), ADDRESSES | {"ingress": "[::]:6781"})
    assert any(notice.endswith("to http://127.0.0.1:6781") for notice in notices)
