"""The list of features is complete, and a fault in one feature does not break `status`.

test_backup_contents.py checks that each kind of secret belongs to a feature.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Any, get_type_hints

from daemon.api.cluster import availability
from daemon.api.cluster.status import extend_by_features, feature_warnings
from daemon.api.feature import Feature
from daemon.api.operations import Call, LazyHandler
from daemon.backup.records import Stage
from daemon.backup.saving import SECTIONS
from daemon.startup.features import FEATURES, OPERATIONS
from daemon.web.answers import Content, Lines

ROOT = Path(__file__).parents[3]
CURE = "add it to a feature in daemon/startup/features.py"


def modules_that_define(name: str) -> list[str]:
    paths = (path for path in (ROOT / "daemon").rglob("*.py") if re.search(rf"^{name}\b", path.read_text(), re.M))
    return sorted(".".join(path.relative_to(ROOT).with_suffix("").parts) for path in paths)


def test_every_module_with_operations_belongs_to_a_feature() -> None:
    modules, served = modules_that_define("OPERATIONS"), set(map(id, OPERATIONS))
    assert "daemon.api.cluster.status" in modules
    assert not [name for name in modules if not served.issuperset(map(id, import_module(name).OPERATIONS))], CURE


def test_every_lazy_handler_exists_and_returns_the_response_of_its_route() -> None:
    """mypy checks this for the other handlers."""
    lazy = [each for each in OPERATIONS if isinstance(each.handler, LazyHandler)]
    assert lazy
    for operation in lazy:
        hints = get_type_hints(operation.handler.load())
        assert hints.pop("return") in (operation.answer, Lines[operation.answer], Content), operation.handler
        assert list(hints.values()) == [Call], operation.handler


def test_every_module_with_backup_rules_belongs_to_one_feature() -> None:
    modules = [name for name in modules_that_define("RULES") if name.startswith("daemon.backup.")]
    assert modules == sorted(feature.backup for feature in FEATURES if feature.backup), CURE


def test_no_route_task_or_kind_of_record_is_declared_twice() -> None:
    routes = [(each.method, each.path) for each in OPERATIONS]
    tasks = [name for each in FEATURES for name in (*each.tasks, *each.app_tasks)]
    kinds = [kind for each in FEATURES if each.backup for kind in import_module(each.backup).RULES.steps]
    for names in (routes, tasks, kinds):
        assert len(names) == len(set(names))


def test_every_stage_of_a_backup_is_in_one_section_and_in_order() -> None:
    assert [stage for stages in SECTIONS.values() for stage in stages] == list(Stage)


def test_a_source_of_warnings_that_fails_hides_no_other() -> None:
    def broken(services: Any) -> Iterator[str]:
        yield services.missing

    first = Feature("first", warnings={"its records": broken, "its disk": lambda services: ["the disk is slow"]})
    services: Any = SimpleNamespace(features=(first, Feature("second", warnings={"second": lambda services: ["late"]})))
    failure, *others = feature_warnings(services)
    assert failure.startswith("cannot check the state of its records: AttributeError")
    assert others == ["the disk is slow", "late"]


def test_a_feature_that_fails_to_extend_the_status_hides_no_other() -> None:
    broken = Feature("first", extend_status=lambda services, status: services.missing)
    working = Feature("second", extend_status=lambda services, status: status.update(second=True))
    services: Any = SimpleNamespace(features=(broken, working))
    status: Any = {"warnings": []}
    extend_by_features(services, status)
    (failure,) = status["warnings"]
    assert failure.startswith("cannot check the state of first: AttributeError")
    assert status["second"]


def test_a_feature_that_fails_its_stop_check_gives_a_warning(monkeypatch) -> None:
    monkeypatch.setattr(availability, "StopReport", lambda services: None)
    monkeypatch.setattr(availability, "check_stop", lambda services, report: services.missing)
    status: Any = {"warnings": []}
    assert not availability._can_stop(SimpleNamespace(), status)
    (failure,) = status["warnings"]
    assert failure.startswith("cannot check the state of this node for a stop: AttributeError")
