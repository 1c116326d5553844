"""Help pages, and hints for command lines that don't parse.

formatting      the layout of `-h` and `--help`
common_options  the options that `-h` shows
examples        the examples at the end of `--help`
usage_errors    converts the parser's errors into a message and a hint
suggestions     chooses the hint for an unknown command or option
foreign_words   the commands and options of other tools, and their equivalents in Funker
spelling        finds the words that a typo may stand for
"""
