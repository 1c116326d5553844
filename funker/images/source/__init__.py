"""Fetches and reads a function's source."""
