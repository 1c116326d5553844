"""Lists the internal labels that the deploying command works out. Pure."""

from funker.spec import build_variables, environments, signature, versions

#: They come from the source or the project's file, so a deploy with a key sends them to the
#: controller. The controller sets all other internal labels itself.
DERIVED_LABELS = (environments.LABEL, signature.LABEL, versions.CODE_LABEL, build_variables.LABEL)
