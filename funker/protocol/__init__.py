"""The wire protocol between callers, routers and replicas, and its keys. Needs only pyzmq."""
