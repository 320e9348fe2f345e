"""The replacement of a node that is gone for good. Each step looks at the present state, so it can be repeated."""
