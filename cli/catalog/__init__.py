"""`freecloud catalog`."""
