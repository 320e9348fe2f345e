"""Saves and restores share links. A restored link keeps its path and its secret."""

from __future__ import annotations

import json
from dataclasses import asdict, replace

from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Fields, Record, Stage, Step, required
from daemon.base.clock import wall_ms
from daemon.cluster.leader_wait import change_deadline
from daemon.files.s3.management import has_bucket
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import ShareLink
from storage.index.index_rules import is_system_bucket
from storage.objects.service import Files
from storage.objects.shares import ShareLinks

LINKS_PER_RECORD = 20


def _etag(files: Files, bucket: BucketFacts, link: ShareLink) -> str | None:
    with files.index(bucket.name) as index:
        stored = index.shares.target(bucket, link)
    return None if stored is None else stored.etag


async def _fetch(context: BackupContext) -> list[Record]:
    files, records = context.files, list[Record]()
    await files.indexes.refresh_all()
    for bucket in (each for each in files.buckets() if not is_system_bucket(each.name)):
        saved = [
            json.dumps({"link": asdict(link), "maker": maker, "etag": _etag(files, bucket, link)})
            async for link, maker in ShareLinks(files).each(bucket.name, wall_ms())
        ]
        for first in range(0, len(saved), LINKS_PER_RECORD):
            records.append(("share_links", {"bucket": bucket.name, "links": saved[first : first + LINKS_PER_RECORD]}))
    return records


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    """Restore each link whose object has the content that it served."""
    files, name, links = context.files, fields["bucket"], ShareLinks(context.files)
    bucket = files.bucket(name) if await has_bucket(files, name) else None
    warnings = []
    for saved in map(json.loads, fields["links"]):
        link = ShareLink(**saved["link"])
        if link.until_ms <= wall_ms():
            continue
        if bucket is None or not saved["etag"] or _etag(files, bucket, link) != saved["etag"]:
            warnings.append(f"a share link to {link.key!r} in bucket {name} was not restored: its file is not here")
            continue
        link = replace(link, generation=links.generation(bucket))
        await links.add(bucket, link, saved["maker"], deadline=change_deadline(context.core))
    return warnings


RULES = BackupRules(
    fetch={Stage.SECRETS: _fetch},
    steps={"share_links": Step(_restore, required(bucket="string", links="string[]"))},
)
