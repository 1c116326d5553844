"""Runs a call in a worker process, and sends its result to the replica's main process."""
