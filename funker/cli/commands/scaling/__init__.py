"""The commands that change how many replicas run: `scale`, `restart`, `wake` and `sleep`."""
