"""Names for the images that tests build, and never push."""

#: A closed port as the registry. For a name without one, Swarm and Funker would ask Docker Hub.
LOCAL_PREFIX = "127.0.0.1:9/"


def local_image(name: str) -> str:
    return f"{LOCAL_PREFIX}{name}:1"
