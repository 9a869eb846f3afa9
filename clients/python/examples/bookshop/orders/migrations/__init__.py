"""Database migrations for the orders app."""
