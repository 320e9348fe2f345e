"""User accounts: their records, passwords and one-time codes, and the limits on guessing them."""

PREFIX = "account:"
"""With a user's name, the internal secret that holds the account."""
