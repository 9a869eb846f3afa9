"""Stores non-ASCII text in every free-form field. `free_text.rs` checks that the open work receives it intact."""

from typing import Any

from objects import Ids, await_question, await_state, submit, write_old_file
from released_node import ROOT, Node, until

# Its characters take two, three and four bytes in UTF-8.
TEXT = "März-東京-🚀"
# A secret is masked in the output, so it needs its own text.
SECRET = "geheim-秘密-🔑"
QUEUE = "texts"
# Succeeds only if the argument, both variables, the file and the standard input all arrive intact.
SCRIPT = f"""
[ "$1 $PLAIN $SECRET $(cat {TEXT}.txt) $(cat)" = "{TEXT} {TEXT} {SECRET} {TEXT} {TEXT}" ] || exit 1
echo {TEXT}; echo {TEXT} >&2; echo '"{TEXT}"' > "$RELAIS_RESULT_FILE"
"""
PROCESS = {
    "command": ["sh", "-c", SCRIPT, "sh", TEXT],
    "env": {"PLAIN": TEXT, "SECRET": {"secret": "text"}},
    "stdin": TEXT,
}
FILES = [{"path": f"{TEXT}.txt", "content": TEXT}]
# 0.9.0 rejects a literal non-ASCII header value, so the step reads it from a stored result.
REQUEST = {
    "method": "POST", "url": {"secret": "receiver"}, "headers": {"X-File-Name": "${{ steps.name.result }}"},
    "body": {"file": TEXT},
}


def process_job() -> dict[str, Any]:
    return {
        "kind": "exec", "queue": QUEUE, "name": TEXT, "labels": {"text": TEXT}, "metadata": {TEXT: TEXT},
        "payload": PROCESS, "files": FILES,
    }


def create_definitions(node: Node) -> None:
    node.call("PUT", "/v1/secrets/text", {"value": SECRET})
    node.post("/v1/tokens", {"role": "read", "name": TEXT})
    node.call("PUT", "/v1/connections/texts", {"type": "file", "path": str(ROOT / "files" / TEXT)})
    node.call("PUT", "/v1/schedules/text-report", {"cron": "0 0 29 2 *", "job": process_job()})

    service = {**PROCESS, "command": ["sh", "-c", "exec sleep 100000", TEXT], "files": FILES, "labels": {"text": TEXT}}
    node.call("PUT", "/v1/services/text-server", service)
    node.post("/v1/services/text-server:stop")


def end_jobs(node: Node, url: str) -> Ids:
    notify = {"webhook": {"url": f"{url}/takes?file={TEXT}"}}
    printed = await_state(node, submit(node, **process_job(), notify=notify), "succeeded")
    if node.get(f"/v1/jobs/{printed}")["result"] != TEXT:
        raise RuntimeError("the job's result was masked")

    cancelled = submit(node, delay="300d")
    node.post(f"/v1/jobs/{cancelled}:cancel", {"reason": TEXT})

    task = {"kind": "external", "queue": QUEUE, "name": TEXT, "payload": {TEXT: TEXT}, "requires": {"task": "texts"}}
    submit(node, **task, alert={"to": ["ops"]})
    leased = node.post("/v1/leases", {"tasks": ["texts"], "worker": TEXT, "wait": "60s"})[0]
    reports = f"/v1/leases/{leased['lease_id']}"
    output = {"offset": 0, "pieces": [{"stream": "stderr", "text": f"{TEXT}\n"}]}
    node.post(f"{reports}:heartbeat", {"checkpoint": TEXT, "output": output})
    node.post(f"{reports}:fail", {"error": {"message": TEXT}, "result": TEXT, "retryable": False})

    alerts = until("an alert", lambda: node.get(f"/v1/alerts?target=queue/{QUEUE}")["alerts"])
    node.post("/v1/alerts:dismiss", {"ids": [alerts[0]["id"]], "note": TEXT})
    node.post("/v1/silences", {"target": f"queue/{QUEUE}", "duration": "1h", "note": TEXT})
    return {"printed_text": printed}


def start_run(node: Node) -> str:
    """The run stops at a task, after a person has done one of its steps by hand and approved another."""
    write_old_file(f"{TEXT}/{TEXT}.csv")
    text = "${{ params.text }}"
    source = {"connection": "disk", "path": f"{TEXT}/"}
    steps = {
        "ask": {"approval": {"text": f"{TEXT}?"}},
        "broken": {"needs": ["ask"], "run": f"echo {TEXT} >&2; exit 1"},
        "keep": {"needs": ["ask"], "run": f"echo {TEXT} > {TEXT}.txt", "keep": [f"{TEXT}.txt"]},
        "gate": {"needs": ["broken", "keep"], "task": {"name": "text-gate", "args": ["${{ vars.text }}"]}},
        "read": {"needs": ["gate"], "run": f'[ "$(cat {TEXT}.txt)" = {TEXT} ]'},
        "query": {"needs": ["gate"], "sql": {"connection": "shop", "query": f"select '{TEXT}' as \"{TEXT}\""}},
        "copy": {"needs": ["gate"], "copy": {"from": source, "to": {**source, "path": f"copied/{TEXT}/"}}},
        "tell": {"needs": ["gate"], "message": {"to": ["ops"], "subject": TEXT, "text": text}},
    }
    workflow = {
        "description": TEXT, "vars": {"text": TEXT}, "defaults": {"queue": "flows"}, "steps": steps,
        "params": {"text": {"type": "string", "description": TEXT, "default": TEXT, "choices": [TEXT]}},
    }
    node.call("PUT", "/v1/workflows/texts", workflow)

    run = str(node.post("/v1/workflows/texts:run", {"params": {"text": TEXT}})["id"])
    await_question(node, run)
    node.post(f"/v1/runs/{run}:approve", {"step": "ask", "comment": TEXT})
    await_state(node, run, "failed")
    node.post(f"/v1/runs/{run}:mark-done", {"steps": ["broken"], "note": TEXT, "results": {"broken": TEXT}})
    return run


def start_request(node: Node) -> str:
    steps = {
        "name": {"run": f"echo '\"{TEXT}\"' > $RELAIS_RESULT_FILE"},
        "gate": {"needs": ["name"], "task": {"name": "header-gate"}},
        "call": {"needs": ["name", "gate"], "http": REQUEST},
    }
    node.call("PUT", "/v1/workflows/text-header", {"defaults": {"queue": "flows"}, "steps": steps})
    return str(node.post("/v1/workflows/text-header:run")["id"])


def create_all(node: Node, url: str) -> Ids:
    create_definitions(node)
    ids = end_jobs(node, url)

    node.post(f"/v1/queues/{QUEUE}:pause")
    keys = {"share": TEXT, "unique": {"key": TEXT}, "concurrency": {"key": TEXT, "limit": 1}}
    submit(node, queue=QUEUE, idempotency_key=TEXT)
    submit(node, queue=QUEUE, debounce={"key": TEXT, "delay": "1s"})
    node.post("/v1/jobs", {"kind": "noop", "payload": {}, "queue": QUEUE, "array": {"inputs": [TEXT]}})
    return ids | {
        "text_process": submit(node, **process_job(), **keys),
        "text_request": start_request(node),
        "text_run": start_run(node),
    }
