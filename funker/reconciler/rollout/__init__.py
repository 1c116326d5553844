"""Canary releases and automatic rollbacks."""
