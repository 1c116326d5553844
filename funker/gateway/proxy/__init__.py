"""The reverse proxy to web apps."""
