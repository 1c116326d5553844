"""Call records, statistics and health reports that the router collects. Pure."""
