"""Manages the subscriptions on one dashboard WebSocket: their topics, parameters, required token scopes and limits."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any

import trio
from starlette.requests import Request

from daemon.api.apps.app_logs import check_log_names, line_count
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.dashboard.live_events import follow_events
from daemon.dashboard.live_logs import follow_logs
from daemon.dashboard.live_outbox import Feed, Outbox
from daemon.dashboard.live_state import STATE_TOPICS, follow_state
from daemon.documents.metrics import Metrics
from daemon.monitoring.metrics.cluster import watch
from daemon.monitoring.metrics.query import Query, parse_query
from daemon.web.auth import Principal
from daemon.web.validation import check, schema
from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, FreecloudError, RefusedError, UsageError
from mesh.rpc.failures import sole_error
from scheduler.runtimes.messages import LogsRequest

SUBSCRIPTIONS_MAX = 64
TOPIC_SUBSCRIPTIONS_MAX = {"logs": 4, "metrics": 24}
"""For the topics that hold streams to other nodes."""

TOPICS = (*STATE_TOPICS, "events", "logs", "metrics")

MakeCall = Callable[[Principal, Request], Call]
Producer = Callable[[Feed], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class _Subscription:
    topic: str
    task: trio.CancelScope


class Subscriptions:
    """Runs a task per subscription on a dashboard WebSocket. One that fails sends an error; the others continue."""

    def __init__(
        self, services: Services, make_call: MakeCall, principal: Principal, outbox: Outbox, nursery: trio.Nursery
    ) -> None:
        self._services = services
        self._make_call = make_call
        self._principal = principal
        self._outbox = outbox
        self._nursery = nursery
        self._open: dict[int, _Subscription] = {}

    async def add(self, subscription_id: int, topic: str, params: dict[str, Any]) -> None:
        """Start a subscription, replacing any that has this id."""
        self.remove(subscription_id)
        feed = Feed(self._outbox, subscription_id)
        try:
            self._principal.require(_scope_of(topic))
            self._check_room(topic)
            produce = self._producer(topic, params)
        except FreecloudError as error:
            self._services.refusals.add_error(error)
            feed.put_problem(error)
            await feed.wait_taken()  # a client that does not read must not pile up problems
            return
        subscription = self._open[subscription_id] = _Subscription(topic, trio.CancelScope())
        self._nursery.start_soon(self._run, produce, feed, subscription.task)

    def remove(self, subscription_id: int) -> None:
        if subscription := self._open.pop(subscription_id, None):
            subscription.task.cancel()
        self._outbox.discard(subscription_id)

    def change_principal(self, principal: Principal) -> None:
        """Continue under a new token, and end the subscriptions that it does not allow."""
        self._principal = principal
        for subscription_id, subscription in self._open.items():
            try:
                principal.require(_scope_of(subscription.topic))
            except RefusedError as error:
                subscription.task.cancel()
                Feed(self._outbox, subscription_id).put_problem(error)

    async def _run(self, produce: Producer, feed: Feed, task: trio.CancelScope) -> None:
        with task:
            await trio.lowlevel.checkpoint()
            try:
                await produce(feed)
            except (FreecloudError, BaseExceptionGroup) as failure:
                feed.put_problem(sole_error(failure))

    def _check_room(self, topic: str) -> None:
        topic_max = TOPIC_SUBSCRIPTIONS_MAX.get(topic, SUBSCRIPTIONS_MAX)
        if len(self._open) >= SUBSCRIPTIONS_MAX:
            why = f"the limit is {SUBSCRIPTIONS_MAX}"
        elif sum(each.topic == topic for each in self._open.values()) >= topic_max:
            why = f"the limit for the topic {topic} is {topic_max}"
        else:
            return
        raise ExhaustedError("too many subscriptions on this WebSocket", why=why, code="limit.streams")

    def _producer(self, topic: str, params: dict[str, Any]) -> Producer:
        """Check the parameters, and return the function that feeds the subscription."""
        services = self._services
        if state := STATE_TOPICS.get(topic):
            request = state.request(_checked(params, state.required, state.optional))

            def read() -> Awaitable[Any]:
                """Use the token of this moment: the socket may continue under one that may see less."""
                return state.operation.handler(self._make_call(self._principal, request))

            return partial(follow_state, read, state.gauges, services.change_signal)
        if topic == "events":
            _checked(params, (), ())
            services.refusals.tell()
            return partial(follow_events, services.events)
        if topic == "logs":
            given = _checked(params, ("app",), ("replica", "lines"))
            app, replica_id = given["app"], given.get("replica", "")
            check_log_names(app, replica_id)
            wanted = LogsRequest(app, replica_id, line_count(given.get("lines", "100")), True)
            return partial(follow_logs, services, wanted)
        if topic == "metrics":
            return partial(_follow_metrics, services, parse_query(params))
        raise UsageError(f"unknown topic {topic!r}", why=f"valid topics: {', '.join(TOPICS)}")


async def _follow_metrics(services: Services, query: Query, feed: Feed) -> None:
    async def emit(metrics: Metrics) -> None:
        feed.put_data(metrics)

    await watch(services, query, emit)


def _scope_of(topic: str) -> str:
    return STATE_TOPICS[topic].operation.scope if topic in STATE_TOPICS else "read"


def _checked(params: dict[str, Any], required: tuple[str, ...], optional: tuple[str, ...]) -> Mapping[str, str]:
    """Return the parameters as they would be in a URL. A whole number is accepted in place of its digits."""
    given = {name: str(value) if type(value) is int else value for name, value in params.items() if value is not None}
    check(given, schema(required, **dict.fromkeys((*required, *optional), "string")))
    return given
