"""Statement trees after name and type resolution."""
