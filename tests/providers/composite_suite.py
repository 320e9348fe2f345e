"""Further cases for the adapters whose service is made of several objects."""

from __future__ import annotations

import math
from dataclasses import replace

import pytest

from mesh.errors import FreecloudError, MissingError
from tests.providers.double import DROP
from tests.providers.suite import NAME, SPEC, NodeHostSuite


class SeveralObjectsSuite(NodeHostSuite):
    @pytest.mark.nightly_except("response lost")
    @pytest.mark.parametrize(("status", "after"), [(DROP, True), (502, False)], ids=["response lost", "request lost"])
    def test_a_removal_can_be_repeated_after_an_interruption_at_any_request(self, double, status, after):
        self.open(double).create(SPEC)
        double.requests.clear()
        self.open(double).delete(NAME)
        for number in range(len(double.requests)):
            self.open(double).create(SPEC)
            double.fail("", status, skip=number, after=after)
            double.fail("", 503, times=math.inf, skip=number)
            with pytest.raises(FreecloudError) as caught:
                self.open(double).delete(NAME)
            assert caught.value.stable_code in ("provider.unavailable", "outcome-unknown")
            double.clear_faults()
            self.open(double).delete(NAME)
            assert double.resources() == [], f"interrupted at request {number}"

    def test_logs_are_the_newest_lines_oldest_first(self, double, adapter):
        service, start = adapter.create(SPEC), 1_800_000_000
        double.container.logs += [(start + number, f"line {number}") for number in range(150)]
        assert [line.text for line in adapter.logs(service, 0)] == [f"line {number}" for number in range(50, 150)]
        assert [line.at_ms for line in adapter.logs(service, (start + 149) * 1000)] == [(start + 149) * 1000]
        assert adapter.logs(service, 0, build=True) == []

    def test_a_deleted_service_is_reported_as_missing(self, double, adapter):
        service = adapter.create(SPEC)
        self.open(double).delete(NAME)
        for each in (adapter, self.open(double)):
            with pytest.raises(MissingError):
                each.deployment(service)
            with pytest.raises(MissingError):
                each.set_env(service, {"FREECLOUD_MEMBERS": "a-new-list"})

    def test_the_longest_names_stay_apart(self, double, adapter):
        names = [f"fc-1a2b3c4d-{'n' * 39}{end}" for end in "ab"]
        services = [adapter.create(replace(SPEC, name=name)) for name in names]
        adapter.delete(names[0])
        assert [self.open(double).find(name) for name in names] == [None, services[1]]
