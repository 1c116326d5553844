"""Names of functions and users. Avoids pydantic, because the router imports this package."""
