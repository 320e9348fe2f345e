"""Handles changing IP addresses: the members' address book, mDNS on the LAN, and moving this node's listeners."""
