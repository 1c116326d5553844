"""Generated Dockerfiles, and the scripts that run in their images."""
