"""What the reconciler does differently for adopted services.

supervisor  sets floors for the autoscaler, and holds back its commands until they are safe
drain       empties the tasks that a scale-down will stop
report      describes a service to the router
prometheus  evaluates the queries in `funker.scale.query`
"""
