"""Determines how to install a function's dependencies and build it, for each language.

recipe               decides which of the others apply to a source
build_step           an install or build command, and the files that it reads
build_command        the user's `--build-command`
failure_hints        the causes and remedies of common build failures
python_project       the scripts and modules of a command's own pyproject.toml
python_packages      requirements.txt, pyproject.toml, the lock files of uv, Poetry and others
javascript_packages  package.json, and the lock files of npm, yarn and pnpm
programs             languages whose functions are programs: PHP, Ruby, Go, Java, Rust and shells
static_site          the server of a static site, and the files that it may have
language_versions    default and minimum versions of Python, Node.js and their tools
python_ranges        ranges of Python versions, as in `requires-python`
requested_versions   the versions of Python and Node.js that a source asks for
"""
