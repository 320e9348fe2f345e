"""An app's settings, variables and terminal on the page."""

import json
import re

import pytest
from playwright.sync_api import expect

from tests.browser.test_apps import MARKUP, button, deploy, open_tab, request, submit
from tests.e2e.browser import check_screen, new_page, sign_in, visit
from tests.e2e.cluster import wait_until

RELEASE_MS = 90_000

OPEN_SESSION = """([path, protocols]) => new Promise((resolve) => {
    const socket = new WebSocket(`ws://${location.host}${path}`, protocols);
    socket.onopen = () => socket.send(JSON.stringify({ command: ["true"] }));
    socket.onmessage = socket.onclose = (event) => resolve(event.data ?? "closed");
})"""


@pytest.fixture(scope="module")
def node(mesh, tmp_path_factory):
    """Deploy the app `tuned`, and return the node that the page is signed in at."""
    node = mesh.nodes[0]
    deploy(node, tmp_path_factory.mktemp("tuned"), "tuned", "env: {MODE: test, UNUSED: '1'}\n")
    yield node
    node.client.delete("/v1/apps/tuned")


def settings(node, app: str = "tuned") -> dict[str, str]:
    return {each["key"]: each["value"] for each in node.client.get(f"/v1/apps/{app}")["settings"]}


def apply_changes(page) -> None:
    """Apply the changes in the open review, and wait until their release runs."""
    dialog = page.get_by_role("dialog")
    button(dialog, "Apply").click()
    expect(button(dialog, "Done")).to_be_visible(timeout=RELEASE_MS)
    submit(page, "Done")
    expect(page.get_by_role("region", name="Unapplied changes")).to_have_count(0)


def open_terminal(page) -> None:
    open_tab(page, "Terminal")
    button(page, "Open terminal").click()
    expect(page.get_by_text("Connected to")).to_be_visible()


def type_line(page, line: str, output: str) -> None:
    page.keyboard.type(line + "\n")
    expect(page.locator(".xterm-rows")).to_contain_text(output)


def test_changes_of_two_tabs_become_one_release_that_the_terminal_sees(page, node):
    dialog, before = page.get_by_role("dialog"), node.client.get("/v1/apps/tuned")["release"]
    visit(page, "/apps/tuned/settings")
    page.get_by_label("Memory", exact=True).fill("160")
    button(page, "Add job").click()
    job = page.get_by_role("group", name="Job 1")
    job.get_by_label("Name").fill("report")
    job.get_by_label("Command").fill('echo "a, b" # {}')
    button(page, "Review changes").click()
    expect(dialog.get_by_role("alert")).to_contain_text("resources.memory")
    expect(button(dialog, "Apply")).to_be_disabled()
    submit(page, "Keep editing")
    page.get_by_label("Memory", exact=True).fill("160Mi")
    check_screen(page, "app-settings-form")

    open_tab(page, "Variables")
    button(page, "Edit MODE").click()
    dialog.get_by_label("Value").fill(MARKUP)
    submit(page, "Add to changes")
    button(page, "Remove UNUSED").click()
    button(page, "Paste .env").click()
    dialog.get_by_label("Contents").fill('\ufeffexport API_KEY="s3cret ü"\r\nPORT=80\r\n')
    check_screen(page, "app-paste-env")
    submit(page, "Add 2 variables")
    check_screen(page, "app-variables")
    button(page, "Review changes").click()
    expect(dialog.get_by_role("list", name="Changes")).to_contain_text("− 128Mi+ 160Mi")
    expect(dialog).to_contain_text("PORT is skipped")
    expect(dialog).to_contain_text(MARKUP)
    assert "s3cret" not in page.content()
    check_screen(page, "app-review-changes")
    apply_changes(page)
    now = settings(node)
    assert (now["resources.memory"], now["env.MODE"], "env.UNUSED" in now) == ("160Mi", MARKUP, False)
    assert json.loads(now["cron"])[0]["command"] == 'echo "a, b" # {}'
    assert node.client.get("/v1/apps/tuned")["release"] == before + 1

    open_tab(page, "Releases")
    expect(page.get_by_role("table", name="Releases")).to_contain_text("resources.memory: 128Mi -> 160Mi")

    wait_until("the old replica is gone", lambda: len(node.client.get("/v1/apps/tuned")["placed"]) == 1)
    open_terminal(page)
    type_line(page, 'echo "<$API_KEY>" "$MODE"', f"<s3cret ü> {MARKUP}")
    type_line(page, "seq 30000; echo done-$((6*7))", "done-42")
    check_screen(page, "app-terminal")
    page.keyboard.type("exit 3\n")
    expect(page.get_by_text("The shell has ended")).to_contain_text("3")


def test_the_page_restricts_an_app_and_says_who_can_reach_it(page, node):
    node.client.call("PUT", "/v1/secrets/TUNED_PASSWORD", body={"value": "open sesame"})
    visit(page, "/apps/tuned/settings")
    access = page.locator("[data-access]")
    expect(access).to_contain_text("can reach tuned")
    page.get_by_label("Allowed addresses").fill("inside, 203.0.113.0/24")
    page.get_by_label("Password secret").fill("TUNED_PASSWORD")
    page.get_by_label("Keep a domain's path").check()
    button(page, "Review changes").click()
    apply_changes(page)
    expect(access).to_contain_text("203.0.113.0/24 with the password in the secret TUNED_PASSWORD")
    assert (node.get("tuned")[0], settings(node)["http.keep_path"]) == (401, "true")
    check_screen(page, "app-settings-access")

    for label in ("Allowed addresses", "Password secret"):
        page.get_by_label(label).fill("")
    button(page, "Review changes").click()
    apply_changes(page)
    expect(access).not_to_contain_text("password")
    wait_until("the app is open again", lambda: node.get("tuned")[0] == 200)
    node.client.delete("/v1/secrets/TUNED_PASSWORD")


@pytest.mark.nightly
def test_hidden_values_survive_other_changes_and_an_app_is_made_public_and_private(page, node, tmp_path):
    env = "env: {API_TOKEN: hunter2hunter2, SHOP_URL: 'postgres://ada:hunter2@db.example.com/shop'}\n"
    deploy(node, tmp_path, "masked", env)
    dialog = page.get_by_role("dialog")
    visit(page, "/apps/masked/variables")
    expect(page.get_by_text("postgres://ada:(hidden)@db.example.com/shop")).to_be_visible()
    check_screen(page, "app-variables-hidden")
    button(page, "Edit SHOP_URL").click()
    expect(dialog.get_by_label("Value")).to_have_value("")
    expect(button(dialog, "Add to changes")).to_be_disabled()
    dialog.get_by_label("Value").fill("postgres://ada:hunter3@db.example.com/shop")
    submit(page, "Add to changes")
    button(page, "Remove API_TOKEN").click()
    button(page, "Undo the change of API_TOKEN").click()

    open_tab(page, "Settings")
    for choice, stored in (("true", "true"), ("false", "false"), ("", None)):
        page.get_by_label("Outside visitors").select_option(choice)
        button(page, "Review changes").click()
        expect(dialog.get_by_role("list", name="Changes")).to_contain_text("public")
        assert "hunter" not in page.content()
        check_screen(page, f"app-review-public-{stored}")
        apply_changes(page)
        assert settings(node, "masked").get("public") == stored
        expect(page.get_by_label("Outside visitors")).to_have_value(choice)
    shown = node.run("apps", "exec", "masked", "--", "sh", "-c", 'echo "$API_TOKEN $SHOP_URL"').out
    assert shown.strip() == "hunter2hunter2 postgres://ada:hunter3@db.example.com/shop"
    node.client.delete("/v1/apps/masked")


@pytest.mark.nightly
def test_a_read_only_sign_in_changes_no_setting_and_opens_no_terminal(browser, node):
    with new_page(browser) as page:
        tokens = []
        page.on("request", lambda request: tokens.append(request.headers.get("authorization", "").partition(" ")[2]))
        sign_in(page, node, "--scope", "read")
        visit(page, "/apps/tuned/settings")
        expect(page.get_by_label("Memory", exact=True)).not_to_be_editable()
        for name in ("Stop", "Add job"):
            expect(button(page, name)).to_be_disabled()
        open_tab(page, "Variables")
        expect(page.get_by_role("listitem").filter(has_text="MODE")).to_contain_text("••••")
        for name in ("Add variable", "Paste .env", "Edit MODE", "Remove MODE"):
            expect(button(page, name)).to_be_disabled()
        open_tab(page, "Terminal")
        expect(button(page, "Open terminal")).to_be_disabled()

        with page.expect_response("**/releases"):
            open_tab(page, "Releases")
        for offered, code in ((f"bearer.{max(tokens)}", "scope"), ("bearer.fca_wrong", "token"), ("other", "token")):
            answer = page.evaluate(OPEN_SESSION, ["/v1/apps/tuned/exec", ["freecloud", offered]])
            assert json.loads(answer)["problem"]["code"] == code


@pytest.mark.nightly
def test_a_token_for_one_app_is_created_on_the_page(page, node):
    visit(page, "/credentials")
    page.get_by_role("button", name="Create token").first.click()
    page.get_by_label("Name").fill("tuned-ci")
    page.get_by_label("Applies to").select_option("tuned")
    check_screen(page, "credentials-app-token")
    button(page.get_by_role("dialog"), "Create token").click()
    expect(page.get_by_text("Copy the token now")).to_be_visible()
    assert [each["name"] for each in node.client.get("/v1/tokens")["tokens"] if each.get("app")] == ["tuned-ci"]


@pytest.mark.nightly
def test_a_failed_release_keeps_the_changes_for_correction(page, node):
    dialog = page.get_by_role("dialog")
    visit(page, "/apps/tuned/settings")
    page.get_by_label("Start command").fill("no-such-program")
    page.get_by_label("Choose the number of replicas by load").check()
    page.get_by_label("Most replicas").fill("2")
    button(page, "Review changes").click()
    button(dialog, "Apply").click()
    expect(dialog.get_by_role("alert")).to_contain_text("no-such-program", timeout=RELEASE_MS)
    check_screen(page, "app-changes-failed")
    submit(page, "Edit the changes")
    page.get_by_label("Start command").fill("python3 -u app.py")
    check_screen(page, "app-settings-autoscaling")

    button(page, "Review changes").click()
    expect(dialog).to_contain_text("autoscale.max")
    assert node.run("apps", "set", "tuned", "env.OTHER=1").status == 0
    button(dialog, "Apply").click()
    expect(dialog.get_by_role("alert")).to_contain_text("tuned was changed meanwhile")
    submit(page, "Edit the changes")
    button(page, "Review changes").click()
    apply_changes(page)
    assert {"autoscale.max": "2", "env.OTHER": "1"}.items() <= settings(node).items()

    page.get_by_label("Choose the number of replicas by load").uncheck()
    button(page, "Review changes").click()
    apply_changes(page)
    assert "autoscale.max" not in settings(node) and request(node, "tuned") == 200


@pytest.mark.nightly
def test_stopping_ends_the_terminal_and_starting_brings_the_app_back(page, node):
    visit(page, "/apps/tuned")
    open_terminal(page)
    page.keyboard.type("stty raw -echo; echo ready-$((6*7)); head -c 600000 | wc -c; stty sane\n")
    expect(page.locator(".xterm-rows")).to_contain_text("ready-42")
    page.keyboard.insert_text("x" * 600_000)  # more than the node accepts at once
    expect(page.locator(".xterm-rows > div").filter(has_text=re.compile(r"^\s*600000\s*$"))).to_have_count(1)
    page.keyboard.press("Shift+Tab")
    expect(button(page, "Close terminal")).to_be_focused()

    button(page, "Stop").click()
    check_screen(page, "app-stop")
    submit(page, "Stop")
    expect(page.get_by_text("The shell has ended")).to_be_visible()
    expect(page.locator("[data-app-state]")).to_have_text("Stopped")
    expect(button(page, "Open terminal")).to_be_disabled()
    button(page, "Start").click()
    submit(page, "Start")
    expect(page.locator("[data-app-state]")).to_have_text("Running")
    wait_until("the app answers", lambda: request(node, "tuned") == 200)
