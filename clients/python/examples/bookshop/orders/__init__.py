"""Takes book orders and bills them in the background."""
