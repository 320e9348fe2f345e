"""Finding members whose addresses have changed: the address book, and mDNS on the LAN."""
