"""Reads `funker.yaml`, the project file.

reader               parses a project or a function's own settings file
yaml_document        YAML with string values and source positions
merge                merges layers of settings
build_settings       the settings of a Dockerfile's build, in Compose's forms
copies               what `dev`, `run`, previews and environments get of production
copy_entries         the entries that such copies lack, and the refusal that prints them
preview_settings     the defaults of preview environments
contents             secrets and configs whose content is in the project
last_applied         the options of a function's last deploy
lost_options         which of these options a deploy drops
origins              which settings came from options, or from variables and are masked in output
deploy_order         which functions wait for the release command of another
file_schema          the JSON Schema of the file
stack_files          reads Docker's stack files, for `funker adopt`
discovery            finds the directories that are functions
detection            recognizes web apps that have no handler
procfile_drift       where a Procfile differs from the file
error_hints          hints for errors that a `.env` or a module of the user explains
scaffold             generates an initial file
variable_references  writes hidden values as references to variables
gitignore            keeps `.env` out of git
"""
