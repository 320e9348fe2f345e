"""One sender for each kind of telemetry destination, such as OTLP. Only the exporting child process imports them."""
