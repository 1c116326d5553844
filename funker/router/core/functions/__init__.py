"""Which functions exist, who may call them, and whether they can start. Pure."""
