"""The backend `swarm`: all code that uses Docker's API. Other packages import `backend.Swarm`.

engine, docker_context, ssh      the connection to a Docker engine
engine_tls                       which certificates of an engine are accepted
service_spec, service_settings   write a function's spec as a service spec
service_reader                   reads services, whoever wrote them
service_status, lint             the state of functions, and advice for their services
services                         lists, creates, updates and removes services
resource_lookup                  finds the image, networks, secrets and configs that a spec names
network, placement               the network `funker`; the nodes that a function can run on
rollout                          turns a deploy or a rollback into a change of a service
service_change                   the one path for changes: trial, update, wait, undo
trial, replica_start             tries a new version; waits until its replicas have loaded
update_config                    how many replicas an update replaces at a time
temporary_service                runs a service for a moment: trials, checks, programs on each node
health_check                     the health check that replicas recommend
tasks                            what tasks tell about replicas
renewal, key_rotation            gives a function the current runtime, or a new key
images, image_pull_check, pruning_job
                                 builds images, checks that nodes can get them, removes old ones
swarm_store, function_keys, function_secrets
                                 what the swarm keeps as configs and secrets
relay_process, relay_client, logs
                                 calls to functions, and their output
fleet                            the functions for the reconciler
control_plane                    router, gateway, reconciler and jobs as services
"""
