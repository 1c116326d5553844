"""`funker exec` on a swarm.

service     chooses the node
task        the temporary service, in whose container the command runs
own_node    runs the command on the engine's node
streams     connects such a command to this process's standard streams and terminal
other_node  runs the command on any other node
runner      the programs that carry its streams between the nodes
"""
