"""The built-in functions `funker.jobs` and `funker.async`."""
