"""Plan statements, cache the plans, and detect when DDL invalidates them."""
