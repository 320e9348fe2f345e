"""A session's parameters: SET and SHOW, roles, transaction modes and read levels."""
