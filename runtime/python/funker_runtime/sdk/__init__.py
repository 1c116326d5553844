"""The API that handlers use through `import funker`."""
