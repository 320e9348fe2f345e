"""The `--from` of `freecloud apps restore` and `apps clone`."""

from __future__ import annotations

import argparse
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache, partial
from typing import TYPE_CHECKING

from cli.backup import location_flags, passphrase
from cli.backup.commands import local_context
from daemon.backup.archiving import operations
from mesh.errors import FreecloudError, UsageError

if TYPE_CHECKING:
    from daemon.backup.archiving.one_app import ImportedApp


@contextmanager
def imported(options: argparse.Namespace, clone: str, *, with_data: bool) -> Iterator[ImportedApp]:
    """Yield the backup's app once the node has its checkpoint. Afterwards, delete what no restore has used."""
    if options.location == "-":
        why = "the archive is verified first, so it is read twice"
        raise UsageError("cannot restore from stdin", why=why, hint="save it to a file")
    with local_context(options, f"`freecloud apps {'clone' if clone else 'restore'} --from`") as context:
        from daemon.backup.archiving.one_app import ImportedApp

        operations.mesh_id(context.client)
        secret = cache(partial(passphrase.existing, options))
        app = ImportedApp(location_flags.source(options), secret, context, options.app)
        for warning in app.report["warnings"]:
            context.warn(f"when this backup was made: {warning}")
        signal.signal(signal.SIGTERM, signal.default_int_handler)  # unwinding deletes the upload
        try:
            app.begin(clone, with_data=with_data)
            yield app
        finally:
            try:
                app.discard()
            except FreecloudError as error:
                context.warn(f"cannot delete the upload now, so the mesh will do it within a day: {error}")
