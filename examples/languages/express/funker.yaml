# The settings for `funker deploy`. PORT is 3000, or another port if 3000 is taken.
command: node server.mjs
port: 3000
