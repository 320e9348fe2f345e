"""The deploy wizard with an image, a Dockerfile and a compose file, on a node that runs the containers."""

import pytest
from playwright.sync_api import expect

from tests.acceptance.test_deploy_flags import page as page_of
from tests.acceptance.test_deploy_flags import project
from tests.browser.test_wizard import choose, click, included, review, shown_command, write
from tests.e2e import images, registry
from tests.e2e.browser import check_screen, sign_in, visit

DEPLOY_MS = 240_000
COMPOSE = """\
services:
  web:
    build: {context: ., target: web}
    ports: ["18080:8000"]
    volumes: ["./data:/www"]
    secrets: [password]
    depends_on: [cache]
  cache:
    image: cache:${TAG}
    restart: always
secrets:
  password: {file: keys/password.txt}
"""


@pytest.mark.nightly
@pytest.mark.skipif(bool(why := images.missing() or registry.missing()), reason=why or "")
def test_an_image_a_dockerfile_and_a_compose_file_are_deployed(blank_page, own_mesh, tmp_path):
    page = blank_page
    with registry.registry(tmp_path / "registry", password=False) as hub:
        digest = images.make_image(tmp_path / "image")
        hub.push(tmp_path / "image", "library/cache:1")
        own_mesh.environment |= hub.environment
        (node,) = own_mesh.start(1)
        sign_in(page, node)
        visit(page, "/deploy")
        page.get_by_label("Or run an image").fill("cache:1")
        check_screen(page, "wizard-image-source")
        click(page, "Use the image")
        expect(page.get_by_label("Port")).to_be_visible()
        review(page)
        expect(shown_command(page)).to_have_text("freecloud deploy --image cache:1")
        click(page, "Deploy cache")
        expect(page.get_by_text("cache is deployed")).to_be_visible(timeout=DEPLOY_MS)
        assert page_of(node, "cache") == images.PAGE
        assert node.run("deploy", "--image", "cache:1", "--plan").status == 0  # the command knows it as its own
        visit(page, "/apps/cache/settings")
        expect(page.get_by_text(digest)).to_be_visible()
        check_screen(page, "app-container")

        files = {"index.html": "static", ".gitignore": "last.txt\ndata\n", ".dockerignore": "*.log\n", "a.log": ""}
        shop = project(tmp_path / "shop", files)
        write(shop, {"compose.yaml": COMPOSE.replace("restart: always", "privileged: true")})
        visit(page, "/deploy")
        choose(page, shop)
        expect(page.get_by_text("Detected a static site.")).to_be_visible()
        page.get_by_label("Deploy from").select_option("Dockerfile")
        expect(page.get_by_text("Detected a Dockerfile.")).to_be_visible()
        check_screen(page, "wizard-dockerfile")
        review(page)
        assert {"last.txt", "a.log"} & {*included(page)} == {"last.txt"}
        click(page, "Deploy shop")
        expect(page.get_by_text("shop is deployed")).to_be_visible(timeout=DEPLOY_MS)
        expect(page.get_by_role("group", name="Build output")).to_contain_text("COPY last.txt")
        assert page_of(node, "shop") == "last"

        click(page, "Deploy another app")
        choose(page, shop)
        page.get_by_label("Deploy from").select_option("compose.yaml")
        expect(page.get_by_text("compose.yaml:10:")).to_be_visible()
        check_screen(page, "wizard-compose-refused")
        secret = {"keys/password.txt": "hunter2", ".env": "TAG=1"}
        write(shop, {"compose.yaml": COMPOSE, "data/index.html": "imported", **secret})
        click(page, "Back")
        choose(page, shop)
        page.get_by_label("What does data hold?").select_option("import")
        expect(shown_command(page)).to_have_text("freecloud deploy --compose --import-folder data")
        assert not {*secret, "data/index.html"} & {*included(page)}
        check_screen(page, "wizard-compose-plan")
        click(page, "Deploy shop")
        expect(page.get_by_text("shop is deployed")).to_be_visible(timeout=DEPLOY_MS)
        expect(page.get_by_role("list", name="Services").get_by_text("running")).to_have_count(2)
        check_screen(page, "wizard-compose-done")
        assert page_of(node, "shop-web") == "imported"
        assert node.run("apps", "exec", "shop-web", "--", "/busybox", "cat", "/run/secrets/password").out == "hunter2"


@pytest.mark.nightly
def test_a_compose_project_is_planned_without_an_unsupported_key(page, tmp_path):
    write(tmp_path / "vpn", {"compose.yaml": "services:\n  web:\n    image: nginx:1\n    cap_add: [NET_ADMIN]\n"})
    visit(page, "/deploy")
    choose(page, tmp_path / "vpn")
    expect(page.get_by_role("alert")).to_contain_text("--without web.cap_add=NET_ADMIN")
    page.get_by_label("Deploy without").fill("--without web.cap_add=NET_ADMIN")
    check_screen(page, "wizard-compose-without")
    click(page, "Show the plan")
    expect(shown_command(page)).to_have_text("freecloud deploy --compose --without web.cap_add=NET_ADMIN")
    expect(page.get_by_text("left out web.cap_add=NET_ADMIN")).to_be_visible()
    check_screen(page, "wizard-compose-without-plan")
