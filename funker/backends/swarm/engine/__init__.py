"""The connection to a Docker engine: over a Unix socket, TLS or SSH."""
