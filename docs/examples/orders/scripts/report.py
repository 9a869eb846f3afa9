#!/usr/bin/env python3
"""Prints the report of a day."""

import os
import sys

print(f"<h1>Orders of {os.environ['DAY']}</h1><p>{int(sys.argv[1])} rows</p>")
