"""An image store on a real object index, with its chunks in memory and a double of the ledger."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from consensus.ledger.records import App, Release, ReleaseState
from daemon.apps.images import BUCKET
from daemon.apps.images.retention import Marker
from daemon.apps.images.store import ImageStore
from daemon.apps.images.sweeper import Sweeper
from mesh.errors import MissingError
from scheduler.manifest.container_spec import CONTAINER, Container, Image
from scheduler.manifest.manifest import Manifest, encode_manifest
from storage.objects.objects import Objects
from tests.e2e.images import make_image
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.s3_server import MemoryCopies


class Mesh:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ledger: Any
        self.files, self.ledger, _ = fake_files(folder, Objects(MemoryCopies()))
        self.store = ImageStore(self.files, self.ledger)
        self.ledger.state.apps, self.ledger.state.releases, self.ledger.state.assignments = {}, {}, {}
        self.pinned: set[str] = set()
        self.sweeper = Sweeper(self.store, self.ledger, self.now_ms, lambda: self.pinned)

    async def now_ms(self) -> int:
        return int(1_000_001 + self.ledger.passed_ms + self.ledger.applied)

    async def sweep(self, *, prune: bool = False) -> list[Marker]:
        return await self.sweeper.apply((await self.sweeper.survey(prune=prune)).sweep)

    async def deploy(self, app: str, *layers: str) -> Image:
        """Store an image, and make a release with it the app's current one."""
        image, state = await self.store.add_folder(self.layout(*layers)), self.ledger.state
        number = 1 + sum(name == app for name, _ in state.releases)
        manifest = Manifest(app, "", runtime=CONTAINER, container=Container(image=f"{app}:1", images=(image,)))
        state.releases[app, number] = Release(app, number, "", 0, encode_manifest(manifest), "", 0, ())
        state.apps[app] = App(app, number, number - 1, 1, ReleaseState.STABLE, "", await self.now_ms(), 1)
        return image

    def remove(self, app: str) -> None:
        state = self.ledger.state
        del state.apps[app]
        state.releases = {key: release for key, release in state.releases.items() if key[0] != app}

    async def has(self, image: Image) -> bool:
        """Return whether every blob of the image can be read. Unlike `find`, this claims nothing."""
        try:
            for blob in (await self.store.manifest(image.digest)).blobs:
                await self.store.read(blob.digest, blob.size_bytes)
        except MissingError:
            return False
        return True

    def layout(self, *layers: str, **settings: Any) -> Path:
        """Write an image with one small layer for each word."""
        folder = self.folder / "-".join(("layout", *layers))
        make_image(folder, layers=[{name: name} for name in layers], busybox=False, **settings)
        return folder

    def keys(self, prefix: str) -> list[str]:
        page = self.files.with_system_buckets().page(BUCKET, prefix=prefix, delimiter="", after="", limit=1000)
        return [stored.key for stored in page.objects]
