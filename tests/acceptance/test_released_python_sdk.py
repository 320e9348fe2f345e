"""The Python SDK of 0.2.0 passes the SDK's tests against current nodes. The last test kills the first node."""

import sys

import pytest

from tests.acceptance import test_python_sdk as current
from tests.acceptance.test_python_sdk import access as access
from tests.acceptance.test_python_sdk import cloud as cloud
from tests.acceptance.test_python_sdk import mesh as mesh
from tests.old_versions import THIRD_RELEASE, Beside, NoHistory, unpack
from tests.tiers import missing_data

pytestmark = pytest.mark.nightly


@pytest.fixture(scope="module", autouse=True)
def released(tmp_path_factory):
    """Put the released SDK wherever those tests use the current one."""
    try:
        unpack(checkout := tmp_path_factory.mktemp("sdk") / "released", THIRD_RELEASE)
    except NoHistory as error:
        missing_data(str(error))
    sdk = Beside(checkout / "sdk/python/src", "released_sdk").module("freecloud")
    values = [
        (kind, sdk.Interval(each.months, each.days, each.microseconds) if isinstance(each, current.Interval) else each)
        for kind, each in current.VALUES
    ]
    with pytest.MonkeyPatch.context() as patch:
        for name, value in {"freecloud": sdk, "Json": sdk.Json, "VALUES": values, "ROOT": checkout}.items():
            patch.setattr(current, name, value)
        patch.setitem(sys.modules, "freecloud", sdk)
        patch.setattr("tests.e2e.python_sdk.SDK", checkout / "sdk/python")
        yield checkout


def test_the_client_is_the_released_one(cloud, released) -> None:
    assert sys.modules[type(cloud).__module__].__file__.startswith(str(released))


test_values = current.test_values_keep_their_types_and_read_only_is_enforced
test_postgresql = current.test_the_same_holds_on_the_managed_postgresql
test_a_late_sql_error = current.test_a_late_sql_error_is_raised
test_a_token_for_one_app = current.test_a_token_for_one_app_deploys_a_project_without_a_manifest
test_a_wrong_token = current.test_a_wrong_token_and_a_wrong_pin_have_their_own_errors
test_a_failed_deploy = current.test_a_failed_deploy_has_the_cause_and_the_log
test_files = current.test_files_keep_any_key_and_lists_page
test_the_asynchronous_client = current.test_the_asynchronous_client
test_the_guide = current.test_the_guide_runs_on_a_project_without_a_manifest
test_a_worker = current.test_a_worker_does_not_get_the_database_of_a_namesake
test_a_volume = current.test_the_life_of_an_app_with_a_volume
test_other_sources = current.test_a_git_url_an_image_and_a_dockerfile_are_deployed
test_the_installed_wheel = current.test_the_installed_wheel_works_while_its_first_node_is_killed
