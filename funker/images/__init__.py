"""Builds a function's image from its source.

source            fetches and reads a source, and detects its entry point
files             selects the files of a build context
languages         dependency installation and build commands for each language
dockerfiles       generated Dockerfiles, and the scripts that run in their images
plan              an image's tag and labels, computed before the build (pure)
builder           runs builds on the Docker engine
build_log         parses the engine's build output (pure)
buildx            runs builds with BuildKit
buildx_log        parses the output of buildx (pure)
custom_image      builds or finds the image of a source with its own Dockerfile
base_images       identifies and pulls the images that a build starts from
references        the parts of an image's name (pure)
origin            decides whether an image of the engine is also in a registry
locked_cache      shares a slow result between the threads of a deploy
errors            `SourceError` and `BuildError`
registry          pushes and pulls images
dry_run           keeps the builds of a dry run from pushing
runtime           the runtime files that every replica needs, and their version
runtime_upgrade   upgrades the runtime in an image without its source
web_image         turns web server images, including OpenFaaS images, into functions
mount_points      gives a function's user the directories at which volumes are mounted
linked_copy       decides whether such images can share the runtime's layer
controller_image  pulls or builds the controller's image
unused_images     garbage collection of function images
missing_images    finds out which images an engine lacks
registry_storage  checks and cleans up the files of the built-in registry
"""
