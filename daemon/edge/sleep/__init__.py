"""Hosted nodes that sleep while nobody needs them, so that their provider can stop the container."""

WAKE_LINE = "this node is awake and waits for a trusted node to connect"
"""Logged by a hosted node that needs a link. Keepers of every version search the provider's log for this text."""
