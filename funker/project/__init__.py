"""Reads `funker.yaml`."""
