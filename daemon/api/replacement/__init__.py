"""The replacement of a node that will not return. Each step looks at the present state, so it can be repeated."""
