"""The function catalogue, name resolution and access control. Pure."""
