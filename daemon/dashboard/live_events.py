"""Streams the node's recent and new events to a dashboard that subscribes to `events` on its WebSocket."""

from __future__ import annotations

import trio

from daemon.api.monitoring.events import event_document
from daemon.dashboard.live_outbox import Feed
from daemon.local.events import EventLog

GAP_S_MIN = 0.25


async def follow_events(log: EventLog, feed: Feed) -> None:
    """Send the stored events, then new ones. A client that falls behind the stored ones starts over with a reset."""
    sent: int | None = None
    while True:
        kept = log.kept()
        reset = sent is None or (bool(kept) and kept[0].sequence > sent + 1)
        events = [event_document(event) for event in kept if event.sequence > (sent or 0)]
        sent = log.last
        feed.put_data({"reset": reset, "events": events})
        await feed.wait_taken()
        await trio.sleep(GAP_S_MIN)
        with log.listen() as added:
            if log.last == sent:
                await anext(added, None)
