"""The commands that change how many replicas run: `scale`, `restart` and `wake`."""
