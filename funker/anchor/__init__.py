"""The anchor: the controller's process on each node. It keeps the node's overlay network alive.

server   the process, which responds to the queries of routers and the reconciler
cgroups  reads the CPU time and the memory of the node's containers
"""
