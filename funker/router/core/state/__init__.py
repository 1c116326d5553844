"""The router's state: calls, replicas, queues and their deadlines. Pure.

open_calls      open calls, recently ended calls, and callers
replicas        replicas with their slots, and each function's pool of replicas
queue           a function's call queue, and its limits
deadlines       a single timer heap for all deadlines
liveness        when a caller or replica counts as suspect or lost
dispatch_log    the interface of the dispatch log, which maps calls to replicas across a failover
demand          load metrics for the autoscaler: arrival rate, service time and recycle time
job_load        a function's jobs: the backlog in the job store, their run time, and their turn
load_failures   backoff for replicas that fail to load the handler
replica_health  the results of a replica's periodic health check
crash_history   crash counting and crash loop detection
"""
