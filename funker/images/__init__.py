"""Builds a function's image from its source.

source_address       the ways to write where a source is (pure)
git                  opens a source: a path here, or a repository that it fetches
git_command          runs git
git_cache            keeps fetched repositories
source               what a function consists of
source_files         which files belong to a source, and which are ignored
dockerignore         the files that the patterns of a `.dockerignore` leave
workspaces           what a function needs from the directories around it
languages            what each language's own files ask for
language_versions    which Python, Node.js and tools functions get, and which are too old
errors               errors in a function's source
entrypoint           which callable or program a replica runs
handler_arguments    the parameters of a Python handler
image_plan           an image's name and labels before it is built (pure)
runtime              the files that every replica needs, and their version
runtime_dockerfile   the layer that all functions of a language share (pure)
function_dockerfile  a function on top of that layer (pure)
own_dockerfile       functions with a Dockerfile of their own (pure)
builder              has the engine build an image
build_log            reads what the engine prints while it builds (pure)
registry             pushes and pulls images
runtime_renewal      puts the current runtime into an image whose source is missing
server_image         turns images of web servers, also for OpenFaaS, into functions
relocatable_python   copies Python and the runtime for images that have no Python
replica_user         adds the user that runs functions to an image
await_ready          a health check for images without a shell
unused_images        removes images that nothing uses any more
controller_image     the image of the controller's processes
"""
