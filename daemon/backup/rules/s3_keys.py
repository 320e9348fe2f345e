"""Refuses a restore over existing S3 access keys. The keys are saved and restored as secrets."""

from __future__ import annotations

from collections.abc import Iterable

from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules
from daemon.files.s3 import USER_KEY


async def _contents(context: BackupContext) -> dict[str, Iterable[str]]:
    secrets = context.core.ledger.state.secrets
    return {"S3 access keys": [name.removeprefix(USER_KEY) for name in secrets if name.startswith(USER_KEY)]}


RULES = BackupRules(contents=_contents)
