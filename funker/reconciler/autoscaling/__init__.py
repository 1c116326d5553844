"""Decides how many replicas each function needs. Pure."""
