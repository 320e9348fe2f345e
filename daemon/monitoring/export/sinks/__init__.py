"""One sender for each kind of destination. Only the export process imports them."""
