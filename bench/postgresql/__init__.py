"""A cluster on PostgreSQL, and the libraries that keep jobs there."""
