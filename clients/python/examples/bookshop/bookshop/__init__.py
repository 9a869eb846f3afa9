"""The shop's settings, URLs and Relais connection."""
