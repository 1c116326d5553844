"""What the controller asks of the anchors, its agents on each node.

query   sends a QUERY to several anchors at once
usage   the query for the CPU time and the memory of containers
"""
