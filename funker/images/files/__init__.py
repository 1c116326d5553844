"""Selects the files that go into a build context.

selection                selects and hashes the files of a source
dockerignore             finds a directory's ignore file, and applies its patterns
left_out                 decides what a build that Funker writes leaves out, beyond that file
git_ignored              finds out which files git ignores and tracks
secret_files             recognizes files that may hold secrets (pure)
dockerfile_instructions  splits a Dockerfile into instructions
copied_paths             finds out whether a Dockerfile reads a path of its context
default_ignore           writes the ignore file of a new function
temporary_directory      holds a copy of the files during a build
"""
