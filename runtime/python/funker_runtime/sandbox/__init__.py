"""Restricts calls under `isolation: process`, and cleans up after them.

residue             applies the restrictions, and reports which of them this machine enforces
call_setup          per-call setup: a directory, TMPDIR, HOME, stdin and resource limits
random_numbers      reseeds random number generators after a fork
writable_paths      the paths and devices that calls may write to besides their own directories
call_directories    creates and removes the per-call directories
shared_memory       removes the files that calls leave in /dev/shm and /tmp
emptied_tmp         the /tmp of a replica without `preload`
cleanup             kills the processes that a call started, and removes its files

landlock            keeps calls from writing elsewhere
no_internet         denies a function network access, and hides its key from its calls
seccomp             blocks system calls that leave state behind outside of files
process_priorities  keeps a call from changing other processes' priority, CPU affinity and limits
capabilities        drops root's capabilities
private_mounts      mounts that only a replica's own processes see
private_tmp         a /tmp for a local replica, and for each call of a preloaded Lambda handler
"""
