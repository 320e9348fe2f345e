"""Allocate sequence values, for `nextval`, `currval` and `setval`."""
