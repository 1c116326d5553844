"""The Docker Swarm backend, with all uses of the Docker API. Other packages use `backend.Swarm`.

backend             implements `Backend`, for the CLI
fleet               implements `Fleet`, for the reconciler
snapshot            what one pass of the fleet reads, and gives to its controllers
housekeeping        the controllers for volumes, lost nodes and cleanups
stack_versions      remembers the versions of a stack's function, for the fleet
engine              the connection to a Docker engine
services            translates between function specs and Docker services
adopted             reads and scales adopted services, and hands them back
usage               measures the CPU and the memory that replicas use
rollout             rolling updates of functions: preflight, update, readiness, rollback
install             `funker up` and `down`: installs the controller as a stack
volumes             the homes of local volumes
volume_commands     `funker volume`
copier              copies volumes, for moves, backups and restores
leftovers           cleans up after an unfinished change
runtime_upgrade     `funker rebuild` for a function without its source
old_runtimes        the check of functions' runtimes before `funker up`
node_status         the reports of `funker nodes`
node_loss           predicts what the loss of a node takes down
stranded_tasks      replaces tasks that stay pending although their node has returned
exec_command        `funker exec`
mtu                 tests whether large packets pass between nodes
relay               tunnels calls from the CLI into the overlay network
backup              backups and restores
temporary_service   short-lived services: preflights, checks, and jobs on each node
pull_watch          reports which nodes are pulling an image, and why a pull may hang
images              builds, pushes, distributes and prunes images, and checks the registry
function_secrets    creates, replaces and removes the secrets of `funker secret`
key_rotation        rotates a function's key without downtime
open_functions      gives functions the key and the network that an earlier deploy couldn't
"""
