"""Builds snapshots, which the local backend runs in place of images."""
