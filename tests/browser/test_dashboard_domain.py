"""Adding and removing the dashboard's domain on the page."""

from playwright.sync_api import expect

from tests.e2e.browser import check_screen, visit

NAME = "office.example.test"


def test_an_admin_adds_and_removes_a_domain_for_inside_visitors(page, mesh):
    def listed():
        domains = mesh.nodes[0].client.get("/v1/domains")["domains"]
        return [(each["name"], each["inside"]) for each in domains if each.get("dashboard")]

    visit(page, "/operations/domain")
    page.get_by_role("button", name="Add domain").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Domain", exact=True).fill("*.example.test")
    dialog.get_by_role("button", name="Add domain").click()
    expect(dialog).to_contain_text("without a wildcard or a path")
    dialog.get_by_label("Domain", exact=True).fill(NAME)
    dialog.get_by_label("Only for inside visitors").check()
    expect(dialog.locator("[data-copy=command]")).to_have_text(f"freecloud domains add {NAME} --dashboard --inside")
    check_screen(page, "dashboard-domain-add")
    dialog.get_by_role("button", name="Add domain").click()
    expect(page.get_by_role("list", name="Domains")).to_contain_text("Inside only")
    expect(page.get_by_text("never served over plain HTTP")).to_be_visible()
    assert listed() == [(NAME, True)]
    check_screen(page, "dashboard-domain")

    page.get_by_role("button", name=f"Remove {NAME}").click()
    dialog.get_by_role("button", name="Remove domain").click()
    expect(page.get_by_role("list", name="Domains")).to_contain_text("Reserved")
    page.get_by_role("button", name=f"Release {NAME}").click()
    dialog.get_by_role("button", name="Release name").click()
    expect(page.get_by_text("The dashboard has no domain")).to_be_visible()
    assert listed() == []
