"""Moves jobs from one store to another, for `funker up --move-jobs`.

command   the program that `funker up` runs: inspects, checks or moves
transfer  the transactions of a move, and the recovery of an interrupted one
merge     copies rows into a store that may have rows already
rows      reads rows in batches, as values that the destination can store
"""
