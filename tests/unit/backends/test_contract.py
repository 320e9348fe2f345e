"""The backends' contract, against the doubles and against Garage."""

from __future__ import annotations

import pytest

from storage.backends.base import RemoteFull
from tests.e2e.firebase import FirebaseDouble
from tests.e2e.garage import garage, needs_garage
from tests.e2e.s3_double import S3Double
from tests.e2e.storage_double import BUCKET
from tests.e2e.supabase import SupabaseDouble
from tests.unit.backends.contract import BackendContract, backend_of


class TestDoubles(BackendContract):
    @pytest.fixture(scope="class", params=[S3Double, SupabaseDouble, FirebaseDouble])
    @staticmethod
    def service(request):
        with request.param() as double:
            yield double


@pytest.mark.nightly
@pytest.mark.slow
@needs_garage
class TestGarage(BackendContract):
    @pytest.fixture(scope="class")
    @staticmethod
    def service():
        with garage() as server:
            yield server

    def test_the_region_need_not_be_given(self, service):
        with backend_of(service, region="") as backend:
            backend.probe()

    def test_a_bucket_at_its_quota_is_full(self, service, backend):
        service.run("bucket", "set-quotas", BUCKET, "--max-size", "1000")
        try:
            with pytest.raises(RemoteFull):
                backend.put("large", bytes(1024 * 1024))
        finally:
            service.run("bucket", "set-quotas", BUCKET, "--max-size", "none")
