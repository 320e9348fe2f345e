"""Untrusted nodes and the trusted peers that serve them: their orders and reports."""
