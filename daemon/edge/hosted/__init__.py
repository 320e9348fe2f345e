"""Hosted nodes: untrusted members that run in a hosting provider's container, configured by environment variables."""

IDENTITY = "FREECLOUD_IDENTITY"
MEMBERS = "FREECLOUD_MEMBERS"
STANDALONE = "FREECLOUD_STANDALONE"

OFF = "off"
"""A value of FREECLOUD_STANDALONE that counts as unset, because a provider may refuse an empty one."""

LIST_FILE = "hosted-members"
"""In a hosted node's state directory: the value of FREECLOUD_MEMBERS at its latest start."""

UNKNOWN_URL = "https://not-known-yet.invalid"
"""The URL in the identity of a node whose provider assigns the real one after it gets the variables."""
