"""Routes a request to a function, and decides which of its headers the function gets."""
