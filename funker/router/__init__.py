"""The router: the process that callers and replicas connect to. It has no access to Docker.

server       the process: sockets, event loop, and replies to queries
core         all decisions about calls; pure, and by far the largest subpackage
failover     the standby router, and the dispatch log and catalogue that survive a failover
sockets      the ZeroMQ ROUTER socket that peers connect to
descriptors  finds the descriptors that libzmq holds for a socket
auth         authenticates connections by key
settings     the router's environment variables
"""
