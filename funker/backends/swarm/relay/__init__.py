"""Tunnels calls from the CLI into the overlay network, through the Docker API."""
