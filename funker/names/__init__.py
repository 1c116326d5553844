"""Resolves function names in calls. Avoids pydantic, because the router imports this package."""
