"""Decides which call runs next, and on which replica. Pure."""
