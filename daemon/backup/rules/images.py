"""Lists the container images for a backup. The command saves and restores their blobs."""

from __future__ import annotations

from collections.abc import Iterator

from daemon.apps.images.retention import images_of, kept_images
from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Record, Stage


def _read(context: BackupContext) -> Iterator[Record]:
    state = context.core.ledger.state
    for digest, releases in kept_images(state).items():
        architecture = next(each.architecture for each in images_of(releases[0]) if each.digest == digest)
        named = [
            {"app": each.app, "number": each.number, "is_current": state.apps[each.app].current == each.number}
            for each in releases
        ]
        yield "image", {"digest": digest, "architecture": architecture, "releases": named}


RULES = BackupRules(read={Stage.IMAGES: _read})
