"""Compute the rows of INSERT, UPDATE and DELETE, and enforce constraints on them."""
