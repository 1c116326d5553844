"""Reads the Traefik labels of a swarm's services, and copies them for Traefik's HTTP provider."""
