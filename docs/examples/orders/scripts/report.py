#!/usr/bin/env python3
"""Prints the report of a day."""

import os

print(f"<h1>Orders of {os.environ['DAY']}</h1><p>{os.environ['ORDERS']} orders, worth {os.environ['AMOUNT']}</p>")
