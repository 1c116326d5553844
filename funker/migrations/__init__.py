"""Converts what earlier releases have stored to the current format."""
