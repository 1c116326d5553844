"""A soak test: simulated users of every feature work concurrently, then guarantees are checked."""
