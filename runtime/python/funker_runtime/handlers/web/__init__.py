"""Runs a web server as the handler."""
