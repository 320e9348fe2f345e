"""Waits until an app serves again after a rollback, and explains why it does not."""

from __future__ import annotations

import trio

from daemon.apps.volumes.warnings import current_view
from daemon.base.clock import deadline_in
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.front_page import page_works
from scheduler.agent.start_record import CRASHES_MAX, problem_of
from scheduler.planning.model import EXCLUSIVE_WAIT_S, Condition, condition_of, is_preparing
from scheduler.planning.rollout import start_failure, wanted

PAGE_RETRY_S, PAGE_ATTEMPTS = 2.0, 6


async def why_down(services: AppComponents, name: str, front_page: str = "", *, wait: bool = True) -> str:
    """Wait for a healthy replica of an app's current release. Return why there is none, or "".

    The wait ends early if the replicas keep failing. An app that is not meant to run is not down.

    Args:
        front_page: A URL that the release must also serve.
    """
    if problem := await why_unhealthy(services, name, limit_s=None if wait else 0.0):
        return problem
    for attempt in range((PAGE_ATTEMPTS if wait else 1) if front_page else 0):
        await trio.sleep(PAGE_RETRY_S if attempt else 0.0)
        app = services.ledger.state.apps.get(name)
        if app is None or await page_works(services, name, app.current, front_page) is not False:
            return ""
    return "its front page fails" if front_page else ""


async def why_unhealthy(services: AppComponents, name: str, *, limit_s: float | None = None) -> str:
    """Wait as `why_down` does. With `limit_s`, wait that long whatever happens, and not for the release's deadline."""
    deadline = None if limit_s is None else deadline_in(limit_s)
    while True:
        seen, view = services.change_signal.count, current_view(services)
        app = view.apps.get(name)
        manifest = None if app is None else view.manifest_of(name, app.current)
        if app is None or manifest is None or view.is_stopped(name) or not wanted(app, manifest):
            return ""
        placed = [each for each in view.assignments.values() if (each.app, each.release) == (name, app.current)]
        if any(condition_of(view, each) is Condition.HEALTHY for each in placed):
            return ""
        live = [each for each in placed if condition_of(view, each) not in (Condition.GONE, Condition.UNSEEN)]
        reports = {each: report for each in live if (report := view.report(each)) is not None}
        if deadline is None or (limit_s is None and any(map(is_preparing, reports.values()))):
            deadline = deadline_in(manifest.rollout.deadline_s + EXCLUSIVE_WAIT_S * manifest.exclusive)
        failing = [
            each
            for each, report in reports.items()
            if start_failure(view, each)
            or report.restarts >= CRASHES_MAX
            or condition_of(view, each) is Condition.FAILED
        ]
        if trio.current_time() >= deadline or (limit_s is None and failing and len(failing) == len(placed)):
            return next(filter(None, map(problem_of, reports.values())), "no replica is healthy")
        with trio.move_on_at(deadline):
            await services.change_signal.wait_after(seen)
