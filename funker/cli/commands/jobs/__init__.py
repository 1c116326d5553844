"""`funker submit`, `funker publish` and the `funker jobs` command group."""
