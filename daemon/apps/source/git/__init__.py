"""Reads the files that git ignores, and a checkout's commit, without running git."""
