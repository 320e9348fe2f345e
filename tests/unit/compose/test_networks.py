"""External, named and internal networks, from a compose file to the host names of their members."""

import pytest

from daemon.apps.compose.plan import Facts
from daemon.apps.networks.members import host_names
from daemon.config.network_settings import load_network_settings
from mesh.errors import ManifestError, UsageError
from scheduler.manifest.access import access_of, loosened
from scheduler.manifest.manifest_reader import parse
from tests.unit.compose.samples import apps_of, service, translated

EXTERNAL = service("container_name: Site\nnetworks: {default: , p: {aliases: [www]}}")
EXTERNAL += "networks: {p: {external: true, name: proxy}}"


def member(name, keys):
    return parse(f"name: {name}\nimage: nginx\n{keys}")


def container_of(translation, name="web"):
    return apps_of(translation)[name].manifest.container


def facts_with(*manifests):
    return Facts(apps={each.name: each for each in manifests})


def test_an_external_network_is_stored_and_does_not_depend_on_its_other_members():
    alone = translated(EXTERNAL)
    assert container_of(alone).networks == (("proxy", ("site", "web", "www")),)
    assert alone.notices == ("the network proxy has no other project yet",)
    joined = translated(EXTERNAL, facts=facts_with(member("shop-web", "project: shop\nnetworks: {proxy: [web]}")))
    assert apps_of(joined)["web"].text == apps_of(alone)["web"].text
    assert joined.notices[0] == "the network proxy is shared with shop-web"
    assert "shop-web also has the name web on the network proxy" in joined.notices[1]


def test_a_projects_own_network_is_shared_once_another_app_has_joined_it():
    assert container_of(translated(service("init: true"))).networks == ()
    guest = member("guest", "networks: [blog_default]")
    assert container_of(translated(service("init: true"), facts=facts_with(guest))).networks == (
        ("blog_default", ("web",)),
    )
    text = EXTERNAL.replace("name: proxy", "name: my_edge_default")
    notices = translated(text, facts=facts_with(member("my-edge-front", "project: my-edge"))).notices
    assert "if my_edge_default is a network of the project my-edge, deploy that again to join" in notices


def test_only_a_service_whose_networks_are_all_internal_is_confined_and_unpublished():
    text = service("networks: [back, default]\nports: ['80:80']")
    text += "  db: {image: postgres, networks: [back], ports: ['5432:5432']}\nnetworks: {back: {internal: true}}"
    translation = translated(text)
    web, db = (apps_of(translation)[name].manifest for name in ("web", "db"))
    assert (web.container.is_internal, web.network.publish) == (False, ((80, 80),))
    assert (db.container.is_internal, db.network.publish) == (True, ())
    assert any("its ports are not published" in notice for notice in translation.notices)


def test_host_gateway_is_the_nodes_address():
    translation = translated(service("extra_hosts: [host.docker.internal:host-gateway]"))
    assert container_of(translation).extra_hosts == (("host.docker.internal", "10.0.2.2"),)


def test_a_name_stays_with_the_member_that_had_it_first():
    old, new = (member(name, "networks: {proxy: [web]}") for name in ("old", "new"))
    worker = member("job", "kind: worker\nnetworks: {proxy: [web]}")
    before = host_names([old], {})
    after = host_names([worker, new, old], before)
    assert after == {"proxy": {"new": "new", "old": "old", "web": "old"}}
    assert host_names([new], after) == {"proxy": {"new": "new", "web": "new"}}


def test_a_network_an_alias_and_a_way_out_are_access_that_must_be_given():
    given = member("tool", "networks: [own]\ninternal: true")
    greedy = member("tool", "networks: {own: [db], proxy: []}")
    assert access_of(greedy) - access_of(given) == {"a place on the network proxy", "the name db on the network own"}
    for after in (greedy, parse("name: tool\ncommand: serve")):
        assert loosened(given, after) == {"connections beyond its internal networks"}


@pytest.mark.parametrize(
    ("keys", "cause"),
    [
        ("networks: [a b]", "invalid network name 'a b'"),
        ("networks: [a, a]", "a is listed twice"),
        ("networks: {a: [localhost]}", "cannot be a host name"),
        ("networks: {a: {aliases: [b]}}", "networks.a"),
    ],
)
def test_a_mistake_in_networks_is_named(keys, cause):
    with pytest.raises(ManifestError, match=cause):
        member("web", keys)


def test_local_ports_come_from_a_flag_or_a_list(tmp_path):
    assert load_network_settings(tmp_path, {"local_ports": "5432, 80"}, {}, {}).local_ports == (80, 5432)
    assert load_network_settings(tmp_path, {}, {}, {"local_ports": [11434]}).local_ports == (11434,)
    for value in ("0", "65536", "53/udp", "80,"):
        with pytest.raises(UsageError, match="invalid port"):
            load_network_settings(tmp_path, {"local_ports": value}, {}, {})
