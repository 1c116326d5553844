"""Installs the controller on a swarm: `funker up`, `funker down` and the controller's keys.

up                 `funker up`: its plan, and the steps that apply it
stack              removes the `funker` stack
stack_images       provides the stack's images, or only looks them up for a dry run
compose            converts compose.yaml to service specs
gateway_changes    keeps what an operator has changed in the gateway's service
saved_settings     settings that outlive the services
service_writer     diffs services against their new specs, and checks that ports are free
rolling_update     creates and updates the services in order, and rolls back on failure
component_update   updates one service, one replica at a time
update_progress    derives the progress of that update from tasks
node_affinity      pins a service to its nodes during its update
address            keeps the gateway and Caddy at their addresses
readiness          readiness checks of the controller's components
mtu_change         recreates Funker's networks with another MTU
proxy_networks     attaches the gateway to the networks of reverse proxies
builtin_registry   an image registry for swarms that have none
registry_auth      the reconciler's credentials for private registries
backup_service     runs a scheduled backup as a temporary service
component_homes    the records of the volumes of the job service, the registry and Caddy
job_store          creates, diagnoses and changes the job store
secrets            the controller's keys
"""
