#!/usr/bin/env python3
"""Loads one file of the lake into the table `orders`. A second attempt adds no row twice."""

import json
import os
import subprocess
import sys
from pathlib import Path
from urllib.parse import quote

STATEMENTS = [
    "CREATE TEMPORARY TABLE fresh (LIKE orders)",
    "COPY fresh FROM STDIN (FORMAT csv, HEADER)",
    "INSERT INTO orders TABLE fresh ON CONFLICT DO NOTHING",
    "SELECT count(*) FROM fresh",
]


def load(key: str) -> int:
    rows = subprocess.check_output(["scripts/lake.sh", f"/{quote(key)}"])
    command = ["psql", "-XqAt1", "-v", "ON_ERROR_STOP=1", "-d", os.environ["DATABASE"]]
    command += [f"--command={statement}" for statement in STATEMENTS]
    return int(subprocess.check_output(command, input=rows))


Path(os.environ["RELAIS_RESULT_FILE"]).write_text(json.dumps({"rows": load(sys.argv[-1])}))
