"""What a parent needs of its child jobs.

result_sizes     counts the results in a job's journal
child_waits      decides when the end of a child job resumes its parent
"""
