"""The connection to a Docker engine."""
