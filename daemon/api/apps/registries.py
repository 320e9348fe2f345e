"""The routes that bring images into the mesh without a deploy: registry logins and archives."""

from __future__ import annotations

from functools import partial

from daemon.api.operations import ARCHIVE, Call, LazyHandler, Operation
from daemon.base.clock import when
from daemon.documents.registries import RegistryLoggedIn, RegistryLoggedOut, RegistryLogins, UploadedImages
from daemon.secrets import registry_logins
from daemon.web.validation import schema

LOGIN = schema(("username", "password"), username="string", password="string", check="boolean")


async def list_logins(call: Call) -> RegistryLogins:
    hosts = stored_logins(call).hosts()
    return {"registries": [{"host": host, "updated_at": when(at_ms)} for host, at_ms in hosts.items()]}


def stored_logins(call: Call) -> registry_logins.RegistryLogins:
    return registry_logins.RegistryLogins(call.services.ledger, call.services.keys)


_handler = partial(LazyHandler, "daemon.api.apps.registries_handlers")

OPERATIONS = (
    Operation("GET", "/v1/registries", "read", "List the registries that have a login", list_logins, RegistryLogins),
    Operation(
        "PUT",
        "/v1/registries/{host}",
        "deploy",
        "Check and store a login for an image registry",
        _handler("log_in"),
        RegistryLoggedIn,
        LOGIN,
        adds=True,
    ),
    Operation(
        "DELETE", "/v1/registries/{host}", "deploy", "Remove a registry's login", _handler("log_out"), RegistryLoggedOut
    ),
    Operation(
        "POST",
        "/v1/images/archive",
        "deploy",
        "Store the images of an archive from `docker save`, or of an OCI archive",
        _handler("take_archive"),
        UploadedImages,
        ARCHIVE,
        adds_data=True,
    ),
)
