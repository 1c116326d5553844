"""`funker submit`, `funker publish` and the group `funker jobs`."""
