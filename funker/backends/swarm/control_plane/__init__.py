"""The control plane of a swarm: `funker up`, `funker down` and the controller's keys.

stack             brings the stack `funker` up and takes it down
compose           turns compose.yaml into service specs
components        finds the controller's services
current_settings  reads from the services how the controller was brought up
service_writer    compares services with their new specs, and tries their ports
rolling_update    creates and updates the services in order, and rolls back after a failure
component_update  updates one service, one replica at a time
update_progress   reads from tasks how far that update is
node_hold         keeps a service on its nodes during its update
own_registry      a registry for swarms that have none
registry_auth     the reconciler's login for private registries
jobs_node         chooses the node that runs the jobs' process
jobs_volumes      reads the jobs' volumes on all nodes
memory            settings that outlive the services
readiness         waits until the controller works
secrets           the controller's keys
first_keys        keys that release 0.1.0 made
"""
