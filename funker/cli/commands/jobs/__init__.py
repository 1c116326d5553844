"""`funker submit`, `funker map`, `funker publish` and the `funker jobs` command group."""
