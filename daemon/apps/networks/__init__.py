"""Networks that containers of different projects share: their members and host names."""
