"""Recognizes web apps in directories that have no handler, and derives their settings.

directory  reads a directory's files for the modules that are pure
apps       chooses between the kinds of apps
app        the result, and how a shell line becomes a `command`
procfile   parses a Procfile
node       apps and static sites with a package.json
python     Django, FastAPI, Flask, Streamlit and MkDocs
compiled   servers in Go, and the programs that a Procfile expects to be built
functions  the functions of an app: their names, and how they are reported
platforms  names the files of other platforms, which don't apply
container  web servers with a Dockerfile
"""
