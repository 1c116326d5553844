"""Small general-purpose modules, independent of Funker. Included in every function image."""
