"""A hosted node's variables, its state directory, and what trusted nodes make of its reports."""

from __future__ import annotations

import hashlib
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ledger.features.hosted import HOSTED_LEVEL, SetListed, for_hosted
from consensus.ledger.ledger_entries import Admit, RemoveMember
from daemon.cluster.membership import load_mesh_file, save_mesh_file
from daemon.config.home import Home
from daemon.edge.hosted.admission import public_addresses
from daemon.edge.hosted.notices import hosted_warnings, removal_notices
from daemon.edge.hosted.startup import HostedStart, read_variables
from daemon.edge.hosted.variables import HostedIdentity, ListedMember, MemberList, encode_variable
from daemon.edge.untrusted.peers import news_of
from mesh.errors import RefusedError, UsageError
from mesh.levels import MINIMUM_LEVEL
from mesh.link.hello import Hello
from mesh.names import MeshId
from mesh.security.identity import certificate_of_seed, create_identity, load_identity, pack_certificate
from tests.unit.consensus.test_ledger_hosted import HOSTED, admit, upgraded
from tests.unit.consensus.test_ledger_state import member
from tests.unit.daemon.untrusted_mesh import three_members

MESH = MeshId("m" * 26)
OWN = HostedIdentity(b"s" * 32, MESH, "box", "eu", "https://box.example")


def listing(*seeds: bytes) -> MemberList:
    members = [ListedMember(pack_certificate(certificate_of_seed(seed * 32)), ("wss://g.example",)) for seed in seeds]
    return MemberList(MESH[:8], 1, tuple(members))


IDENTITY, MEMBERS = encode_variable(OWN), encode_variable(listing(b"a"))
START = HostedStart(OWN, listing(b"a"))


def fill(start: HostedStart, root: Path, passphrase: bytes = b"") -> Home:
    home = Home(root)
    start.check_home(home, replace(start.configure({"home": root}, {}), passphrase=passphrase))
    home.prepare()
    start.fill_home(home, passphrase)
    return home


def trusted_in(home: Home) -> list[str]:
    known = load_mesh_file(home)
    assert known is not None
    assert known.is_untrusted
    return [each.node_id for each in known.members if each.trusted]


def test_the_certificate_of_a_key_never_changes() -> None:
    """Deployed variables hold only the key, and the mesh accepts its certificate byte for byte."""
    assert hashlib.sha256(certificate_of_seed(OWN.seed)).hexdigest()[:16] == "9d05c8260c115e5f"


def test_a_members_certificate_is_packed_without_loss(tmp_path: Path) -> None:
    certificate = create_identity(tmp_path).certificate
    packed = pack_certificate(certificate)
    assert len(packed) < len(certificate) / 2
    assert ListedMember(packed, ()).certificate == certificate
    other_layout = certificate.replace(b"99991231", b"20991231")
    assert ListedMember(pack_certificate(other_layout), ()).certificate == other_layout


@pytest.mark.parametrize("form", ["{value}", '"{value}"\r', " '{value}' \r\n", "\ufeffexport {name}={value}"])
def test_values_are_read_as_people_paste_them(form: str) -> None:
    identity = form.format(name="FREECLOUD_IDENTITY", value=f"{IDENTITY[:70]}\n{IDENTITY[70:]}")
    assert read_variables(identity, form.format(name="FREECLOUD_MEMBERS", value=MEMBERS)) == START


@pytest.mark.parametrize(
    ("identity", "members", "expected"),
    [
        (IDENTITY[:-1], MEMBERS, "invalid FREECLOUD_IDENTITY: it is truncated"),
        (IDENTITY, MEMBERS[:100], "invalid FREECLOUD_MEMBERS: it is truncated"),
        (IDENTITY + "\udcff", MEMBERS, "invalid FREECLOUD_IDENTITY: it is truncated"),
        (IDENTITY[2:], MEMBERS, "invalid FREECLOUD_IDENTITY: it does not start with fci_"),
        (MEMBERS, IDENTITY, "invalid FREECLOUD_IDENTITY: it has the value of FREECLOUD_MEMBERS"),
        (IDENTITY, IDENTITY, "invalid FREECLOUD_MEMBERS: it has the value of FREECLOUD_IDENTITY"),
        (f"{IDENTITY}\nFREECLOUD_MEMBERS={MEMBERS}", "", "it also contains FREECLOUD_MEMBERS"),
        (IDENTITY, "", "FREECLOUD_MEMBERS is not set"),
        ("", MEMBERS, "FREECLOUD_IDENTITY is not set"),
        (IDENTITY, encode_variable(replace(listing(b"a"), mesh_prefix="x")), "is for another mesh"),
        (IDENTITY, encode_variable(listing()), "it lists no member"),
    ],
    ids=range(11),
)
def test_a_wrong_value_is_named_and_never_quoted(identity: str, members: str, expected: str) -> None:
    with pytest.raises(UsageError, match=expected) as caught:
        read_variables(identity, members)
    assert IDENTITY[10:30] not in str(caught.value)


def test_the_node_is_a_gateway_on_port_with_a_loopback_mesh_port(tmp_path: Path) -> None:
    config = START.configure({"home": tmp_path}, {"PORT": "10000\r", "FREECLOUD_PUBLIC_URL": ""})
    assert (config.ingress, config.listen, config.hosted) == ("0.0.0.0:10000", "127.0.0.1:0", True)
    assert (config.name, config.zone, config.network.public_url) == ("box", "eu", "https://box.example")
    assert START.configure({"home": tmp_path}, {}).ingress == "0.0.0.0:8080"
    assert START.configure({"home": tmp_path, "ingress": "[::]:81"}, {"PORT": "x"}).ingress == "[::]:81"
    with pytest.raises(UsageError, match="invalid PORT '70000'"):
        START.configure({"home": tmp_path}, {"PORT": "70000"})


def test_a_restart_keeps_learnt_members_unless_the_variable_changed(tmp_path: Path) -> None:
    home = fill(START, tmp_path)
    assert load_identity(home.identity).node_id == OWN.node_id
    known = load_mesh_file(home)
    assert known is not None
    save_mesh_file(home.mesh, replace(known, members=(known.members[0], member(7))))
    assert trusted_in(fill(START, tmp_path)) == [member(7).node_id]
    refreshed = HostedStart(OWN, listing(b"b"))
    assert trusted_in(fill(refreshed, tmp_path)) == [refreshed.listed.members[0].node_id]
    home.mesh.write_bytes(b"damaged")
    assert trusted_in(fill(refreshed, tmp_path)) == [refreshed.listed.members[0].node_id]


def test_another_nodes_home_is_refused_and_untouched(tmp_path: Path) -> None:
    key = create_identity(Home(tmp_path).identity).pem_path
    before = key.read_bytes()
    with pytest.raises(RefusedError, match="belongs to another node"):
        fill(START, tmp_path, b"a passphrase")
    assert sorted(tmp_path.rglob("*")) == [key.parent, key]
    assert key.read_bytes() == before


def test_the_member_list_has_only_public_addresses() -> None:
    public = ("11.77.1.2:6700", "wss://gateway.example.com", "[2001:4860::1]:6700")
    private = ("127.0.0.1:1", "10.0.0.1:1", "169.254.1.1:1", "[::1]:1", "ws://localhost", "pi.local:1", "pi:1")
    assert public_addresses((*private, *public)) == public


def test_an_untrusted_gateway_may_announce_a_url_but_not_a_join_address() -> None:
    def announced(*addresses: str) -> tuple[str, ...] | None:
        change = news_of(member(2), Hello(MESH, HOSTED, 1, 0, b"", 1, b"", "", 1, addresses))
        return change.addresses if change else None

    assert announced("10.0.0.1:1", "wss://g.example") == ("10.0.0.1:1", "wss://g.example")
    assert announced(f"wss://g.example/{HOSTED}") is None
    assert announced("wss://g.example/admin") is None


@pytest.mark.parametrize("level", [MINIMUM_LEVEL - 1, MINIMUM_LEVEL])
def test_status_names_the_untrusted_nodes_that_are_too_old_to_connect(level: int) -> None:
    state = three_members()
    for node_id, each in state.members.items():
        state._facts.members[node_id] = replace(each, feature_level=level, seen_alive=True)
    warnings = {each.split()[0]: each for each in hosted_warnings(state) if "cannot connect" in each}
    if level == MINIMUM_LEVEL:
        assert not warnings
    else:
        (hosted,) = (state.members[each].name for each in state.hosted)
        assert f"run `freecloud nodes remove {hosted}`, and add it again" in warnings.pop(hosted)
        (plain,) = warnings.values()
        assert "install the current version there" in plain


def test_a_list_is_stale_from_a_removal_until_the_node_reports_a_new_one() -> None:
    script, old = upgraded(), replace(member(3, "old"), feature_level=HOSTED_LEVEL)
    script.invite()
    script.say(Admit("t", old, ()))
    admit(script, name="box")
    script.say(for_hosted(SetListed(HOSTED, (old.node_id,))))

    def stale() -> list[str]:
        return [warning for warning in hosted_warnings(script.state) if "stale" in warning]

    assert stale() == []
    (notice,) = removal_notices(script.state, old)
    assert "freecloud nodes refresh box" in notice
    script.say(RemoveMember(old.node_id, ""))
    (warning,) = stale()
    assert "old, and no current node could connect" in warning
    script.say(for_hosted(SetListed(HOSTED, (script.founder.node_id,))))
    assert stale() == []
