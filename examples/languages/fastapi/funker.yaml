# The settings for `funker deploy`. PORT is 8000, or another port if 8000 is taken.
command: python3 main.py
port: 8000
hide_errors: true  # callers without a token get the call's id instead of an exception's text
