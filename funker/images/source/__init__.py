"""Fetches and reads a function's source.

address                 parses source addresses: local paths and git URLs (pure)
git                     opens a source, and fetches it if it is a git repository
git_command             runs git and translates its errors
git_cache               the on-disk cache of fetched repositories
reader                  reads a directory or file into a `Source`
copied_files            refuses files that look secret, and warns about a Dockerfile's context
build_inputs            finds the files of build options, and reads build secrets
entrypoint              detects the handler or program that a replica runs
workspaces              finds the workspace files and local packages that a function needs
handler_arguments       extracts the parameters of a Python handler
decorators              finds out what a decorator does to those parameters
function_decorator      finds the definitions with `@funker.function`
python_modules          finds and parses a source's Python modules
typed_usage             finds `funker.typed` in Python source (pure)
unconverted_parameters  finds annotations that only hold with `funker.typed`
"""
