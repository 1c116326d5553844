"""Translates between function specs and Docker services.

service_spec       builds a service spec from a function spec
service_settings   writes and reads each setting of a task template
service_reader     reads service specs, including those of stack files
service_status     the status of functions
adoption_records   stores the records of each adopted service
ownership          follows what the owner of an adopted service has written
saved_counts       remembers the replica count that an unfinished change has to restore
node_images        records which images each node has
exclusion_label    names the labels that keep a function off a node without its image
home_label         names the labels that keep a function on the homes of its volumes
availability       detects that a command's own node is drained
function_services  lists, creates, updates, scales and removes services
references         resolves the image, networks, secrets and configs that a spec refers to
placement          evaluates placement constraints and platforms against nodes
node_labels        changes the labels of a node
network            Funker's overlay networks
separation         keeps restricted web apps off the network of the functions
update_config      the parallelism and order of rolling updates
health_check       the health check that signals readiness to the swarm
tasks              derives the state of replicas from tasks
logs               reads a service's logs
log_rotation       limits the size of container logs
lint               finds settings that lose or delay calls
components         finds the controller's services
function_keys      the keys with which replicas authenticate to the router
hash_seeds         keeps a function's hash seed in the variables of its service
store              stores data as configs and secrets
"""
