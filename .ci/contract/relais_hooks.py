"""What is changed of generated requests before they are sent, so that a test of the API hurts nobody.

Only valid dangerous values are replaced, each by a valid one of the same kind: what is wrong stays wrong, and has to be
refused. `exec` runs one command alone, requests and messages go to a port that nobody listens at, and the cluster is
not told to run a fence, to be drilled or to go on without its voters. Values that mean something only to this cluster
(times of a cron text, zones, sizes) get a strategy of their own.
"""
import os
import re

import schemathesis
from hypothesis import strategies as st

COMMAND = ["true"]
NOWHERE = "http://127.0.0.1:9/"
FOLDER = os.path.join(os.environ["RELAIS_CI_FOLDER"], "files")
HARMLESS = {"run": "true", "url": NOWHERE, "endpoint": NOWHERE, "host": "127.0.0.1", "path": FOLDER, "bad_rows": FOLDER}
OWN_TOKEN = os.environ.get("RELAIS_TOKEN_ID", "")
DURATION = re.compile(r"\s*([0-9]+(d|h|ms|m|s))+\s*")

schemathesis.openapi.format("relais-duration", st.builds("{}{}".format, st.integers(1, 90), st.sampled_from(["ms", "s", "m", "h"])))
schemathesis.openapi.format("relais-size", st.builds("{}{}".format, st.integers(1, 64), st.sampled_from(["", "KiB", "MiB"])))
schemathesis.openapi.format("relais-cron", st.sampled_from(["0 30 2 * * *", "*/5 * * * *", "0 0 1 1 *"]))
schemathesis.openapi.format("relais-time-zone", st.sampled_from(["UTC", "Europe/Paris", "Asia/Tokyo"]))
schemathesis.openapi.format("date-time", st.integers(2026, 2090).map("{}-01-02T03:04:05Z".format))
schemathesis.openapi.format("uri", st.just(NOWHERE))


def is_text(value):
    return isinstance(value, str)


def tame_array(spec):
    array = spec.get("array")
    count = array.get("count") if isinstance(array, dict) else None
    if isinstance(count, int) and 5 < count <= 1_000_000:
        array["count"] = 5


def tame_fields(holder):
    """Steps, services, health checks, connections and channels have their commands, hosts and folders outside of a payload."""
    command = holder.get("command")
    if isinstance(command, list) and command and all(map(is_text, command)):
        holder["command"] = COMMAND
    for key, harmless in HARMLESS.items():
        if is_text(holder.get(key)):
            holder[key] = harmless
    if "host" in holder:
        holder["port"] = 9
    if holder.get("type") in ("s3", "azure", "gcs"):
        holder["endpoint"] = NOWHERE


def tame(body):
    """Walks all of a body: specs stand in schedules, batches and in `on_complete` too."""
    if isinstance(body, list):
        for item in body:
            tame(item)
    elif isinstance(body, dict):
        tame_array(body)
        tame_fields(body)
        for value in body.values():
            tame(value)


def tame_wait(holder):
    wait = holder.get("wait") if isinstance(holder, dict) else None
    if is_text(wait) and DURATION.fullmatch(wait):
        holder["wait"] = "100ms"


def tame_settings(body):
    takeover = body.get("takeover")
    if is_text(takeover) and takeover.startswith("fence:"):
        body["takeover"] = "available"
    if body.get("drill") in (True, "true", "on", "yes"):
        body["drill"] = False
    if is_text(body.get("heartbeat_url")):
        body["heartbeat_url"] = NOWHERE
    # The test speaks plain HTTP, and nodes must not write backups to generated paths.
    for key, usual in (("plain_http", "allow"), ("backup_folder", "none"), ("backup_passphrase_file", "none")):
        if is_text(body.get(key)):
            body[key] = usual
    # Two nodes of three would lose their voice, and jobs of a test their row before it has looked at them.
    for key, usual in (("voters", 3), ("lease", "3s"), ("retention", "7d"), ("retention_count", 1_000_000)):
        if key in body and not isinstance(body[key], (list, dict)) and body[key] is not None:
            body[key] = usual


def write_whole_numbers(value: object) -> None:
    """To a schema, 3.0 is an integer. The API takes only 3, which no schema can say."""
    if not isinstance(value, (dict, list)):
        return
    for key, item in list(value.items() if isinstance(value, dict) else enumerate(value)):
        if isinstance(item, float) and item.is_integer() and abs(item) < 2**64:
            value[key] = int(item)
        else:
            write_whole_numbers(item)


@schemathesis.hook
def before_call(context, case, kwargs):
    path = case.operation.path
    tame_wait(case.query)
    body = case.body
    write_whole_numbers(body)
    if isinstance(body, (dict, list)):
        tame(body)
    if isinstance(body, dict):
        if path == "/v1/leases":
            tame_wait(body)
        if path == "/v1/leases:batch":
            tame_wait(body.get("lease"))
        if path == "/v1/cluster/settings":
            tame_settings(body)
        if path == "/v1/cluster:recover":
            body["dry_run"] = True
    query = case.query or {}
    if path == "/v1/events" and str(query.get("follow", "true")) in ("true", "1", ""):
        case.query["follow"] = "false"
    if path.endswith("/logs") and str(query.get("follow")) in ("true", "1", ""):
        case.query["follow"] = "false"
    if path == "/v1/tokens/{id}" and OWN_TOKEN and str(case.path_parameters.get("id")) == OWN_TOKEN:
        case.path_parameters["id"] = "0" * 16
