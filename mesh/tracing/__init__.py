"""W3C trace context, sampling and spans. A node imports these modules only if trace export is configured."""
