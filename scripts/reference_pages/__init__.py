"""Generates the pages of docs/reference/ from the code, for `scripts/reference`.

sources          the modules that contain the texts for the pages
pages            lists and writes the pages
command_line     the `funker` command
python_names     the packages `funker` and `funker.testing`
labels           service labels
variables        environment variables
errors           call errors and exit statuses
rows, markdown   parse tables in docstrings, and write them as Markdown
"""
