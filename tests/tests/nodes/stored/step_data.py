"""Leaves a trial, a load of a workbook and a late follower half done. `step_data.rs` ends them."""

import zipfile
from datetime import UTC, datetime, timedelta
from typing import Any

from cursors import execute
from objects import Ids, await_state, lease
from pipelines import await_step, start
from released_node import ROOT, Node, until

SCHEMAS = "http://schemas.openxmlformats.org"
RELATIONS = f"{SCHEMAS}/officeDocument/2006/relationships"


def relationship(kind: str, target: str) -> str:
    return (
        f'<Relationships xmlns="{SCHEMAS}/package/2006/relationships">'
        f'<Relationship Id="r1" Type="{RELATIONS}/{kind}" Target="{target}"/></Relationships>'
    )


def write_workbook() -> None:
    """Its only column is `cents`, with the value 250."""
    main = f'xmlns="{SCHEMAS}/spreadsheetml/2006/main" xmlns:r="{RELATIONS}"'
    header = '<row r="1"><c r="A1" t="inlineStr"><is><t>cents</t></is></c></row>'
    value = '<row r="2"><c r="A2"><v>250</v></c></row>'
    parts = {
        "_rels/.rels": relationship("officeDocument", "xl/workbook.xml"),
        "xl/_rels/workbook.xml.rels": relationship("worksheet", "sheet.xml"),
        "xl/workbook.xml": f'<workbook {main}><sheets><sheet name="Prices" sheetId="1" r:id="r1"/></sheets></workbook>',
        "xl/sheet.xml": f"<worksheet {main}><sheetData>{header}{value}</sheetData></worksheet>",
    }

    (ROOT / "files/intake").mkdir()
    with zipfile.ZipFile(ROOT / "files/intake/prices.xlsx", "w") as workbook:
        for name, text in parts.items():
            workbook.writestr(name, text)


def start_intake(node: Node) -> str:
    write_workbook()
    execute("create table prices (cents integer)")
    run = str(node.post("/v1/workflows/intake:run", {"params": {"tables": ["prices"]}})["id"])
    await_step(node, run, "found", "succeeded")
    await_step(node, run, "check", "failed")
    return run


def start_trial(node: Node) -> str:
    """The trial borrows an artifact from a real run, and waits for a child that is not a stored workflow."""
    real = await_state(node, start(node, "draft"), "succeeded")
    steps = {
        "write": {"run": "exit 1", "keep": ["number"]},
        "call": {"needs": ["write"], "workflow": "draft-child"},
        "read": {"needs": ["call"], "run": 'cat number > "$RELAIS_RESULT_FILE"'},
    }
    body = {
        "definition": {"workflow": "draft", "defaults": {"queue": "flows"}, "steps": steps},
        "children": [{"workflow": "draft-child", "steps": {"work": {"queue": "held", "run": "true"}}}],
        "continues": real,
    }
    trial = str(node.post("/v1/runs", body)["id"])
    until("the child of the trial", lambda: node.get("/v1/runs?workflow=draft-child")["runs"])
    return trial


def alerts_of(node: Node, workflow: str) -> Any:
    return node.get(f"/v1/alerts?target=workflow/{workflow}")["alerts"]


def redo_failed_work(node: Node) -> None:
    """A success in the same period closes the alert of a failed run."""
    start(node, "budget", "2025-01-01T00:00:00Z")
    node.post(f"{lease(node, 'budget')}:fail", {"error": {"message": "the figures are missing"}})
    until("the alert of the failed run", lambda: alerts_of(node, "budget"))

    start(node, "budget", "2025-01-02T09:00:00Z")
    node.post(f"{lease(node, 'budget')}:complete")
    until("the end of that alert", lambda: not alerts_of(node, "budget"))


def delay_follower(node: Node) -> str:
    """Returns the open run that the follower needs."""
    last_success = start(node, "rates", "2025-02-20T00:00:00Z")
    node.post(f"{lease(node, 'rates')}:complete")
    await_state(node, last_success, "succeeded")

    # A follower is never late for a time before it was created.
    now = datetime.now(UTC).replace(microsecond=0)
    rates = start(node, "rates", (now - timedelta(days=1)).isoformat())
    await_step(node, rates, "fetch", "queued")
    await_state(node, start(node, "invoices", now.isoformat()), "succeeded")
    until("the alert of the follower", lambda: alerts_of(node, "closing"))
    return rates


def create_all(node: Node) -> Ids:
    redo_failed_work(node)
    return {"intake": start_intake(node), "trial": start_trial(node), "rates": delay_follower(node)}
