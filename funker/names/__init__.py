"""Resolves the name in a call to a function. The router imports it, so it avoids pydantic."""
