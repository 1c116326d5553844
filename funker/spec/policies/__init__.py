"""The settings that are stored as labels, so that changing them replaces no replica."""
