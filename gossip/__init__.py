"""Failure detection with SWIM and Lifeguard, and dissemination of each node's signed status record.

Entry points: `gossip.swim.Swim` (the I/O-free state machine) and `gossip.service.Gossip` (which runs it on trio).
Gossip only observes and reports. It must never move data, place an app or decide membership.
"""
