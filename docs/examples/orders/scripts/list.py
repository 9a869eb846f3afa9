#!/usr/bin/env python3
"""Prints the files of a region and a day in the lake, as JSON."""

import json
import subprocess
import sys
from urllib.parse import urlencode
from xml.etree import ElementTree


def keys(prefix: str) -> list[str]:
    query = urlencode({"list-type": 2, "prefix": prefix})
    listing = ElementTree.fromstring(subprocess.check_output(["scripts/lake.sh", f"?{query}"]))
    if listing.findtext("{*}IsTruncated") == "true":
        sys.exit(f"{prefix} has more files than one listing holds")
    return [key.text or "" for key in listing.findall(".//{*}Key")]


region, day = sys.argv[1:]
print(json.dumps({"files": keys(f"raw/{region}/{day}/")}))
