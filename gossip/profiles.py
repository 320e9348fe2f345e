"""The protocol's two timing profiles, each constant with its reason.

A node chooses a whole profile with its `timing` setting. The constants depend on each other: a timeout above the
interval, or a suspicion shorter than a round, would declare live members dead.

Source: SWIM (DSN'02) §4; Lifeguard (DSN'18) §III for the suspicion factors; memberlist's three configurations for
what others chose, named where we differ.
"""

from __future__ import annotations

from dataclasses import replace

from mesh.dataclass import dataclass
from mesh.machine import TIMER_SLACK_S

DATAGRAM_BYTES_MAX = 1200
"""Maximum size after encryption: QUIC's minimum (RFC 9000 §14), which fits tunnels. memberlist: 1,400 unencrypted."""

CONFIRMATIONS = 3
"""Lifeguard's K: the number of independent confirmations that reduce a suspicion timeout to its minimum."""

INDIRECT_CHECKS = 3
"""SWIM's k: members asked for an indirect probe. At 20% loss, all three fail in about one round in a hundred."""

AWARENESS_MAX = 8
"""Lifeguard's S: the worst local health score, at which timeouts are ninefold. More would stall failure detection."""

FULL_MESH_MEMBERS_MAX = 16
"""The largest mesh in which every pair of members keeps a connection open."""

SUSPENDED_MS = 5_000
"""A wall-clock jump above this is treated as a system suspend. Smaller jumps may be NTP corrections."""

RETRANSMIT_FACTOR = 4
"""λ: an update is sent λ·⌈log10(n + 1)⌉ times by each node. At 4, all of n = 1,000 miss it with probability 1e-6."""


@dataclass(frozen=True, slots=True)
class Profile:
    """One node's SWIM intervals and timeouts, in seconds. Some are scaled by Lifeguard's local health score."""

    name: str
    probe_interval_s: float  # one member probed per interval; × (awareness + 1)
    probe_timeout_s: float  # for the direct ack; at most half the interval, or helpers have no time; × (awareness + 1)
    urgent_round_s: float  # length of a probe triggered by a closed link or by another node's suspicion
    suspicion_factor: float  # shortest suspicion = factor × max(1, log10 n) × interval
    suspicion_max_factor: float  # longest = stretch × shortest: the timeout without confirmations
    gossip_interval_s: float  # time between broadcasts; the timer runs only while updates are queued
    gossip_fanout: int
    push_pull_interval_s: float  # full sync with one random member, in case broadcasts were missed
    lost_probe_interval_s: float  # one random dead or unknown member is pinged this often, for ever
    unknown_down_s: float  # a member not heard from within this time is marked down, locally only
    gauge_interval_s: float  # minimum time between records that differ only in load and similar gauges
    awareness_start: int  # initial local health score; falls by one with each ack
    lag_s: float = 0.5 + TIMER_SLACK_S  # a timer that fires later than this means that this node was paused


LAN = Profile(
    name="lan",
    probe_interval_s=1.0,  # in a mesh of five, a dead node is probed within about a second
    probe_timeout_s=0.5,  # round trips are under 1 ms; the rest is for a neighbour's garbage collection
    urgent_round_s=0.75,
    suspicion_factor=1.5,  # memberlist: 4. Urgent rounds confirm immediately, so the minimum is reached quickly
    suspicion_max_factor=4.0,  # memberlist: 6. One accuser alone waits 6 s
    gossip_interval_s=0.2,
    gossip_fanout=3,
    push_pull_interval_s=30.0,
    lost_probe_interval_s=2.0,  # a healed partition reconnects within two intervals
    unknown_down_s=10.0,
    gauge_interval_s=10.0,
    awareness_start=2,
)

WAN = replace(
    LAN,
    name="wan",  # slow machines, home links and free hosts: stalls, 300 ms round trips, bursts of loss
    probe_interval_s=2.0,
    probe_timeout_s=1.0,
    urgent_round_s=1.5,
    suspicion_factor=2.0,  # a confirmed suspicion lasts 4 s; one accuser alone waits 16 s
    unknown_down_s=30.0,
)
"""Longer timeouts than `LAN`, but the same broadcast rate, so that refutations reach `LAN` members in time."""
