"""Tests whether large packets pass between nodes, for `funker nodes` and for pulls that hang.

probe     runs the test on Funker's networks
echo      the program that sends the packets, in a container
findings  turns the sizes that have passed into a status and a remedy. Pure
"""
