"""What `import funker` gives a handler."""
