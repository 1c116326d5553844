"""Builds snapshots, which the local backend runs in place of images.

snapshot            read-only copies of functions' files
runtime_files       the runtime directory that replicas import from
dependencies        runs build tools, and caches their output
build_command       runs the user's build command
interpreters        finds the Python that a source asks for
python_environment  virtual environments with functions' requirements
python_run          runs Python once with a snapshot's files and packages
volumes             the directories of named volumes, and how processes get them
node_environment    Node.js and npm
dockerfile_reader   extracts the command from a function's Dockerfile
"""
