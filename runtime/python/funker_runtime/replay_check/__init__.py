"""Replays unfinished jobs against this version of a function, without running a step.

A deploy runs `python3 -m funker_runtime.replay_check SECONDS JOB...` with a replica's settings.

verdicts        judges a replay by its requests and its outcome (pure)
supervisor      runs each replay in a child process, and takes the place of the job service
replay_process  the child process, which loads the handler and calls it
"""
