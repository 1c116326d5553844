"""`funker up` and `funker down` on the local backend."""
