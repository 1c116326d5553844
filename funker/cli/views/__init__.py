"""Formats results, calls and statuses for the terminal."""
