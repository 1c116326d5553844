"""Builds the response that the client gets."""
