"""The kinds of faults that the tests inject, and what may have been on a node that failed."""

#: Kill one process: a replica's main process, one of its workers, or a part of the controller.
REPLICA, WORKER = "replica", "worker"
ROUTER, RECONCILER, JOBS, GATEWAY = "router", "reconciler", "jobs", "gateway"
#: Kill the local agent, and run `funker up` at once.
AGENT = "agent"
#: Keep a part of the controller down for a while.
ROUTER_OUTAGE, JOBS_OUTAGE, AGENT_OUTAGE = "router outage", "jobs outage", "agent outage"
#: Crash the jobs database, and start it again after a while.
DATABASE = "database"
#: Suspend the swarm's engine for a while.
ENGINE = "engine"
#: Cut a node off from all others, with its replicas and their calls.
PARTITION = "partition"
#: Cut a node off, kill its engine and containers, and start it again after a while.
NODE_LOSS = "node loss"
DRAIN = "drain"
#: Change the number of gateways and routers.
GATEWAY_COUNT = "gateway count"
#: Deploy a function again with a changed setting, or change its number of replicas.
REDEPLOY, SCALE = "redeploy", "scale"
#: Run a version of a function that fails on purpose.
BAD_VERSION = "bad version"

#: Values of `Fault.roles`: the node had a router, had the only router, or led the swarm.
HAD_ROUTER, HAD_ONLY_ROUTER, WAS_LEADER = "router", "only router", "leader"
