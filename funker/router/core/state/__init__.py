"""The router's state: calls, replicas, queues and their deadlines. Pure."""
