"""The `timing` setting, and what its profiles must have in common."""

import pytest

from consensus.replica.group_effects import GroupConfig
from consensus.timing import DEFAULT, TIMINGS
from daemon.config.config import load_config
from daemon.config.network_settings import TIMING_NAMES, remember_network_settings
from mesh.errors import UsageError
from scheduler.planning.model import EXCLUSIVE_WAIT_S
from scheduler.runtimes.runtime import EXCLUSIVE_LIMIT_S


def start(home, **flags):
    network = load_config({"home": home, **flags}, {}).network
    remember_network_settings(home, network)
    return network.timing


def test_a_restart_keeps_the_profile_until_another_is_given(tmp_path):
    assert start(tmp_path) == "default"
    assert start(tmp_path, timing="patient") == start(tmp_path) == "patient"
    assert start(tmp_path, timing="off") == start(tmp_path) == "default"
    (tmp_path / "freecloud.toml").write_text('timing = "patient"\n')
    assert start(tmp_path) == "patient"


@pytest.mark.parametrize("value", ['"slow"', "3", "true", '["patient"]'])
def test_an_unknown_profile_is_refused(tmp_path, value):
    (tmp_path / "freecloud.toml").write_text(f"timing = {value}\n")
    with pytest.raises(UsageError, match="invalid timing setting") as refused:
        start(tmp_path)
    assert refused.value.hint == "use default or patient"


def test_profiles_agree_on_what_other_nodes_rely_on():
    assert tuple(TIMINGS) == TIMING_NAMES
    assert DEFAULT.apply(GroupConfig()) == GroupConfig()
    rafts = [timing.apply(GroupConfig()).raft for timing in TIMINGS.values()]
    assert len({(raft.heartbeat_s, raft.lease_s, raft.promise_s) for raft in rafts}) == 1
    drift_s = 3
    assert max(raft.election_max_s for raft in rafts) + EXCLUSIVE_LIMIT_S + drift_s <= EXCLUSIVE_WAIT_S
