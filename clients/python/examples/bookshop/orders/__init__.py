"""Takes orders for books, and bills them in the background."""
