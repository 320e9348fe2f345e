"""The routes for hosting providers and the vault of their credentials."""
