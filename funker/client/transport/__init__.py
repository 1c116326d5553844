"""Transports that carry a call to a router or directly to a replica."""
