"""The local API of an untrusted node."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from unittest.mock import MagicMock

from daemon.edge.untrusted.local_api import UntrustedApi
from mesh.names import NodeId
from storage.chunks.lazy_store import LazyChunkStore
from tests.unit.storage.test_garbage_collection import NAME, SEALED


async def status_with(chunk_store: LazyChunkStore) -> str:
    api = UntrustedApi(
        NodeId("a"),
        MagicMock(),
        "",
        chunk_store,
        MagicMock(),
        MagicMock(),
        MagicMock(),
        linked=lambda: 1,
        stop=lambda: None,
    )
    return str(await api._status())


async def test_what_an_earlier_start_has_kept_is_told_before_anybody_asks_for_it(tmp_path: Path) -> None:
    with closing(LazyChunkStore(tmp_path)) as chunk_store:
        assert "chunks: 0," in await status_with(chunk_store)
        assert not any(tmp_path.iterdir()), "who never held one has no index"
        chunk_store.put(NAME, SEALED)
    with closing(LazyChunkStore(tmp_path)) as chunk_store:
        assert "chunks: 1," in await status_with(chunk_store)
