"""Measures the CPU and the memory that replicas use, on all nodes.

targets       finds the containers to measure, and the anchor on the node of each
meter         polls the anchors
sleep_memory  remembers how much memory each sleeping service has used
"""
