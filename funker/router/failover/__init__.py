"""The standby router, and the state that survives a failover."""
