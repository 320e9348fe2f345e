"""UDP ports and fixed addresses in a manifest, in a compose file and in `deploy --publish`."""

import pytest

from daemon.apps.source.publish_flag import publish_settings
from mesh.errors import ManifestError, UsageError
from mesh.port_keys import UDP
from scheduler.manifest.access import access_of
from scheduler.manifest.flat_yaml import unflatten
from scheduler.manifest.manifest import decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.published import host_of, published
from scheduler.manifest.settings import settings_of


def container(publish):
    return parse(f"name: dns\nimage: dns:1\nport: 80\npublish: {publish}\n")


@pytest.mark.parametrize(
    ("publish", "expected"),
    [
        ("[8080/tcp, 53/udp]", {8080: ("", 80), UDP + 53: ("", 53)}),
        ("{53: 53, 53/udp: 5353/udp}", {53: ("", 53), UDP + 53: ("", 5353)}),
        ('["127.0.0.1:53/udp", "0.0.0.0:53"]', {53: ("", 80), UDP + 53: ("127.0.0.1", 53)}),
        ('["[fd00::1]:81", "192.168.1.2:53/udp"]', {81: ("fd00::1", 80), UDP + 53: ("192.168.1.2", 53)}),
    ],
)
def test_ports_survive_storage_and_settings(publish, expected):
    manifest = decode_manifest(encode_manifest(container(publish)))
    assert {key: (host_of(manifest, key), inner) for key, inner in published(manifest).items()} == expected
    kept = {key: value for key, value in settings_of(manifest).items() if key in ("image", "port", "publish")}
    assert parse(unflatten("dns", kept)) == manifest


@pytest.mark.parametrize(
    ("publish", "message"),
    [
        ("[53/sctp]", "invalid protocol 'sctp'"),
        ("[53/udp, '127.0.0.1:53/udp']", "port 53/udp is published twice"),
        ("{53: 53/udp}", "TCP port 53 cannot lead to 53/udp"),
        ("['53:53/udp']", "invalid address '53'"),
        ("['224.0.0.251:5353/udp']", "invalid address"),
        ("[65536/udp]", "65535"),
    ],
)
def test_mistakes_are_named(publish, message):
    with pytest.raises(ManifestError, match=message):
        container(publish)


def test_a_process_has_no_udp():
    with pytest.raises(ManifestError, match="only a container"):
        parse("name: dns\ncommand: serve\npublish: 53/udp\n")


def test_another_protocol_or_address_is_new_access():
    before = access_of(container("['192.168.1.2:53']"))
    assert access_of(container("[53]")) - before == {"the port 53 beyond loopback"}
    assert access_of(container("['127.0.0.1:53/udp']")) - before == {"the port 53/udp"}


def test_the_flag_chooses_the_kind_of_a_new_app():
    udp = {"publish": '{"53/udp": 5353}'}
    assert publish_settings(["53:5353/UDP"], chooses_kind=False) == udp
    assert publish_settings(["53:5353/udp"], chooses_kind=True) == udp | {"kind": "service", "port": "5353"}
    web = publish_settings(["[fd00::1]:53:53", "8080:80/tcp"], chooses_kind=True)
    assert web == {"publish": '{"[fd00::1]:53": 53, "8080": 80}', "port": "80"}
    for flags in (["53"], [""], ["0:53"], ["53:53/sctp"], ["nas:53:53"], ["53:53", "53:54"]):
        with pytest.raises(UsageError):
            publish_settings(flags, chooses_kind=True)
