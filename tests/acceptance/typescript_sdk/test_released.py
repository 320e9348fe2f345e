"""The TypeScript SDK of 0.2.0 passes the SDK's tests against current nodes."""

import pytest

from bench.meshes import scratch
from tests.acceptance.typescript_sdk import test_client as current
from tests.acceptance.typescript_sdk.conftest import tls_mesh
from tests.e2e import typescript_sdk
from tests.old_versions import THIRD_RELEASE, NoHistory, unpack
from tests.tiers import missing_data

pytestmark = pytest.mark.nightly


@pytest.fixture(scope="module")
def project():
    if why := typescript_sdk.missing():
        pytest.skip(why)
    with scratch() as folder:
        try:
            unpack(folder / "released", THIRD_RELEASE)
        except NoHistory as error:
            missing_data(str(error))
        yield typescript_sdk.install(folder, folder / "released")


@pytest.fixture(scope="module")
def mesh(git):
    """A mesh of its own, because the same tests leave their tables and apps on the shared one."""
    with tls_mesh("--local-git-hosts", git.host) as made:
        yield made


@pytest.fixture(scope="module")
def variables(mesh):
    return typescript_sdk.variables_of(mesh)


test_the_guide = current.test_the_guide_compiles_and_prints_what_it_says
test_values = current.test_values_come_back_exactly
test_unread_rows = current.test_a_statement_runs_even_if_its_rows_are_not_read
test_files = current.test_files_keep_their_keys_and_lists_page
test_errors = current.test_each_failure_has_its_own_error
test_defaults = current.test_the_local_socket_and_a_token_file_are_the_defaults
test_an_app = current.test_an_app_is_managed_from_deploy_to_removal
test_a_token_for_one_app = current.test_a_token_for_one_app_deploys_it
test_a_worker = current.test_a_worker_does_not_get_the_database_of_a_namesake
test_a_volume = current.test_a_volume_is_restored_from_a_snapshot
test_containers = current.test_an_image_and_a_dockerfile_run_as_containers
test_a_killed_node = current.test_work_continues_while_the_first_node_is_killed
