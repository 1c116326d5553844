"""Deploys functions and projects, for the CLI and for `funker.fleet`."""
