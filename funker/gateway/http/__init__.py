"""An HTTP/1.1 server. It knows nothing about functions."""
