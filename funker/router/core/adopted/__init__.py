"""The router's part in serving adopted services, whose containers can't connect to it."""
