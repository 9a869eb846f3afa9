"""The settings of the shop, its URLs, and its connection to Relais."""
