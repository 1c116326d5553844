"""Translates between function specs and Docker services."""
