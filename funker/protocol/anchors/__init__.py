"""What the controller asks of the anchors, its processes on each node.

operator_token  tells the command line from stack files' functions, which have the same key
query           sends a QUERY to several anchors at once
usage           the query for the CPU time and the memory of containers
"""
