"""The database connection and the tables."""
