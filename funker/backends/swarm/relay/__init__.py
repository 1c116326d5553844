"""Carries calls from the CLI into the swarm, through the Docker API."""
