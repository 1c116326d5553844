"""Sends the calls of quick, busy functions straight to their replicas, under leases.

caller      chooses between a lease and the router for each call; start reading here
leases      when to request a lease, and which replica gets a call (pure)
connection  a replica's connection to this process
reports     turns finished calls into reports for the router (pure)
"""
