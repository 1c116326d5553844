"""Reads `funker.yaml`, the project file.

reader               parses a project or a function's own settings file
yaml_document        YAML with string values and source positions
decorated            the functions and options of `@funker.function`
merge                merges layers of settings
build_settings       the settings of a Dockerfile's build, in Compose's forms
copies               what `dev`, `run`, previews and environments get of production
copy_entries         the entries that such copies lack, and the refusal that prints them
preview_settings     the defaults of preview environments
contents             secrets and configs whose content is in the project
scope                what a deploy needs to know of a whole project
built                describes an image that a client with a key has built
last_applied         the settings of a function's last deploy
kept_options         which of these settings its next deploy keeps
set_by               what has given it a setting, if no file has
setting_items        the items of settings that a deploy can name one by one
origins              which settings came from variables, and are masked in output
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
