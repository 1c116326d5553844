"""Call metrics, and the conditions that are diagnosed from them. Pure."""
