"""The commands that show and change where things run: `funker nodes` and `funker volume`."""
