"""Small modules that know nothing about Funker. They are part of every function's image."""
