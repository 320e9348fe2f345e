"""The files that git ignores, determined without running git."""
