# The settings for `funker deploy`. PORT is 3000, or another port if 3000 is taken.
command: node server.mjs
port: 3000
hide_errors: true  # callers without a token get the call's id instead of an exception's text
