"""Stores the files of `funker.File` as bodies in the job store.

rows      the queries for uploads and files
quota     the limits on the size of a file, and of all files
requests  the built-in functions `funker.files` and `funker.download`
"""
