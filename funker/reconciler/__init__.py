"""The reconciler: the controller process that starts and stops replicas through the backend.

It observes the deployed functions and their replicas, sends that snapshot to the router, receives
the router's load metrics, and scales accordingly. It listens on no port. All of its state can be
rebuilt by observation and from the stored rollouts and holds, so it may be killed at any time.

loop              the reconcile loop: observe, report, decide, act
router_link       the connection to the router
planner           turns observations into commands and log messages (pure)
listing           finds the functions that changed between two observations (pure)
old_replicas      limits functions to the access of their old replicas (pure)
commands          the commands that the planner emits
autoscaling       decides how many replicas each function needs (pure)
adopted           the further rules for adopted services: companions, draining and queries
rollout           canary releases and automatic rollbacks
api               the admin API `funker.fleet`, for callers without access to the engine
key_grace_period  keeps the keys of removed functions valid while their replicas drain (pure)
expiry            removes expired environments
recovery          cleans up after commands that were interrupted or killed
unhealthy         restarts functions whose replicas all fail their health check
notifications     runs notifications and the heartbeat in a thread
backups           the controller of scheduled backups
"""
