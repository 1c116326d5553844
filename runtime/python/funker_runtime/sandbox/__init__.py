"""What calls may touch with `isolation: process`, and the cleanup after them.

residue             restricts the processes, and tests what this machine enforces
call_setup          what each call gets: a directory, TMPDIR, HOME, stdin, limits
random_numbers      other ones in each forked process
writable_paths      the paths and devices that calls may write to, besides their own directories
call_directories    makes and removes these directories
shared_memory       files that calls leave in /dev/shm
cleanup             ends the processes that a call started, and removes its files

landlock            keeps calls from writing elsewhere
no_internet         keeps a function from sockets, and its calls from its key
seccomp             refuses system calls that leave traces outside of files
process_priorities  which processes' priority, CPUs and limits a call may change
capabilities        root's powers that calls lose
rlimits             the limits of FUNKER_ULIMITS
private_mounts      mounts that only a replica's own processes see
"""
