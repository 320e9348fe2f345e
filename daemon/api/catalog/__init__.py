"""The routes for the catalog and its installations."""
