"""Lets the tests of one mesh use the same app names."""

from contextlib import suppress

from mesh.errors import MissingError


def purge_removed(node):
    """Delete the data of all removed apps, so that no later app of such a name inherits it with its settings."""
    removed = node.client.get("/v1/removed-apps")
    for app in (*removed["apps"], *removed["restorable"]):
        with suppress(MissingError):  # it went with its project, or with the app whose data it used
            node.client.call("DELETE", f"/v1/removed-apps/{app['name']}", timeout=300)
