"""What the router records about calls. Pure."""
