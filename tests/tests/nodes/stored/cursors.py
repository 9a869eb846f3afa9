"""Leaves named cursors, a load that is staged but not merged, and runs that wait for it. `cursors.rs` ends them."""

import contextlib
import sqlite3

from objects import Ids, await_state, lease, write_old_file
from pipelines import await_step, start
from released_node import ROOT, Node


def execute(script: str) -> None:
    with contextlib.closing(sqlite3.connect(ROOT / "files/shop.db", timeout=60)) as database:
        database.executescript(script)


def start_orders(node: Node, shop: str) -> str:
    return str(node.post("/v1/workflows/orders:run", {"params": {"shop": shop}})["id"])


def stage_orders(node: Node) -> Ids:
    """The orders 1 and 2 of the north are merged, and its order 3 is staged."""
    merged = start_orders(node, "north")
    node.post(f"{lease(node, 'gate')}:complete")
    await_state(node, merged, "succeeded")

    continued = start_orders(node, "south")
    node.post(f"{lease(node, 'gate')}:fail", {"error": {"message": "not today"}})
    await_state(node, continued, "failed")

    execute("insert into orders values (3)")
    staged = start_orders(node, "north")
    await_step(node, staged, "gate", "queued")

    # The staged rows of this run are gone, so it has to repeat its copy.
    node.post(f"/v1/runs/{continued}:retry")
    return {"staged_orders": staged, "continued_orders": continued, "waiting_orders": start_orders(node, "west")}


def set_cursor(node: Node) -> None:
    write_old_file("receipts/old")
    await_state(node, start(node, "archive"), "succeeded")
    # Now only the cursor shows that this file was copied.
    (ROOT / "files/archived/old").unlink()

    node.post("/v1/cursors/archived-rows:set", {"value": "10"})


def create_all(node: Node) -> Ids:
    execute("""
        create table orders (id integer primary key);
        create table archived (id integer primary key);
        create table stage (id integer);
        create table merged (shop text, id integer);
        insert into orders values (1), (2);
    """)
    ids = stage_orders(node)
    set_cursor(node)
    return ids
