"""The routes for API tokens and the API's certificate, and what app tokens and anonymous callers may send."""
