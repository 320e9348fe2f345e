"""The warnings about a compose project's services, and about its rollback. The node is a double."""

from types import SimpleNamespace

from daemon.deploys.views.uses import uses_warnings
from mesh.errors import UnavailableError
from scheduler.manifest.manifest import encode_manifest
from scheduler.service import parse_manifest


def service(name, lines="", project="git"):
    return parse_manifest(f"name: {name}\nimage: box\nproject: {project}\nport: 3000\n{lines}")


def node_where_nothing_listens(*manifests):
    def refuse(app, port):
        raise UnavailableError(f"{app} has no healthy replica")

    state = SimpleNamespace(
        apps={each.name: SimpleNamespace(current=1) for each in manifests},
        releases={(each.name, 1): SimpleNamespace(manifest=encode_manifest(each)) for each in manifests},
        runs=SimpleNamespace(is_stopped=lambda app: False),
    )
    return SimpleNamespace(ledger=SimpleNamespace(state=state), connector=SimpleNamespace(check=refuse))


def test_a_service_is_warned_only_about_apps_that_are_not_in_its_project():
    web = service("git-web", "uses: [git-web, git-seed, git-gone, mail]")
    node = node_where_nothing_listens(web, service("git-seed"), service("mail", project="other"))
    assert sorted(text.partition(", so")[0] for text in uses_warnings(node, web)) == [
        "it uses git-gone, which does not exist",
        "it uses mail, which has no healthy replica",
    ]
