"""What the reconciler does differently for adopted services.

supervisor  sets floors for the autoscaler, and holds back its commands until they are safe
routes      follows whether a service's requests come through the gateway, and could wake it
starts      follows when each task became ready, and finds those that never will
new_version decides when a new version has served, or is rolled back
stored_data keeps a service from losing the data in its containers
drain       empties the tasks that a scale-down will stop
report      describes a service to the router
prometheus  evaluates the queries in `funker.scale.query`
"""
