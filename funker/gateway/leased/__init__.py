"""Sends the calls of quick, busy functions straight to their replicas, under leases.

session     the state machine: where each call goes, and whether it may run again; start here (pure)
leases      when to request a lease, and which replica gets a call (pure)
reports     turns finished calls into reports for the router (pure)
caller      executes the state machine's actions with asyncio
connection  a replica's connection to this process
"""
