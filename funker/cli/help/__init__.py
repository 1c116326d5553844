"""Help pages, and hints for command lines that don't parse.

formatting      the layout of `--help` and `funker help`
common_options  the options that `--help` shows
examples        the examples at the end of `funker help COMMAND`
usage_errors    converts the parser's errors into a message and a hint
suggestions     chooses the hint for an unknown command or option
foreign_words   the commands and options of other tools, and their equivalents in Funker
spelling        finds the words that a typo may stand for
"""
