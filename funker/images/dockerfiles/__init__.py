"""Generated Dockerfiles, and the scripts that run in their images.

runtime_dockerfile   the runtime image that all functions of a language share
function_dockerfile  a function's image, built on the runtime image
custom_dockerfile    completes and validates images built from a user's Dockerfile
fewer_steps          removes needless steps from a generated Dockerfile
stages               finds the stages of a user's Dockerfile, and the images that they name
buildkit_features    finds what the classic builder would ignore in a user's Dockerfile
relocatable_python   script: copies Python and the runtime into a self-contained directory
replica_user         script: adds the function's user to an image
await_ready          script: health check for images without a shell
"""
