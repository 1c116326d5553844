"""Decides when waiting jobs start or expire.

selection     which due jobs to start, given each function's capacity
rounds        one transaction that fails expired jobs, and marks the selected ones as running
capacities    reports backlogs to the router, and learns how many jobs each function can take
rates         limits the starts of a function's jobs in a period
expiry        fails the waiting jobs whose deadline has passed, or whose handler never loads
predecessors  postpones a debounced job while an earlier one is in progress
schedule_runs postpones a scheduled run while another run is in progress
"""
