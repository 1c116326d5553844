# The settings for `funker deploy`. PORT is 8000, or another port if 8000 is taken.
command: python3 main.py
port: 8000
