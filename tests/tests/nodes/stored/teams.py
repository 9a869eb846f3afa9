"""Creates grants, a login and a tied queue, and leaves shares and a debounced job waiting. `teams.rs` uses them."""

import provider
from objects import Ids, await_question, await_state, lease, submit
from pipelines import NEXT_DAY, start
from released_node import Node, serve


def sign_in(node: Node) -> str:
    """Returns the token of a login, which works without its provider."""
    provider.create_key()
    rules = [{"group": "finance", "grants": [{"role": "run", "queues": ["flows"]}]}]

    with serve(provider.Provider) as issuer:
        node.call("PUT", "/v1/sign-on", {"issuer": issuer, "client_id": provider.CLIENT, "ttl": "7d", "rules": rules})
        code = node.post("/v1/login/device:start")["device_code"]
        return str(node.post("/v1/login/device", {"device_code": code})["token"])


def create_tokens(node: Node) -> dict[str, str]:
    grants = [{"role": "submit", "queues": ["shop"]}, {"role": "submit", "queues": ["mail"], "kinds": ["external"]}]
    granted = node.post("/v1/tokens", {"name": "granted", "grants": grants})
    worker = node.post("/v1/tokens", {"name": "worker", "role": "work", "queues": ["shared"]})
    return {"granted": granted["token"], "worker": worker["token"], "login": sign_in(node)}


def create_shares(node: Node) -> None:
    """The share `a` has the oldest jobs. But it has just had its turn, and has used one of its two starts."""
    node.call("PUT", "/v1/queues/shared", {"per_share": {"concurrency": 2, "rate": {"count": 2, "per": "1h"}}})
    for name in ["a1", "a2", "a3", "b1"]:
        submit(node, kind="external", queue="shared", name=name, share=name[0], requires={"task": "export"})

    node.post(f"{lease(node, 'export')}:complete")
    node.post("/v1/queues/shared:pause")


def end_leases_together(node: Node) -> None:
    """A batch of reports has its own kind of record."""
    for _ in range(2):
        submit(node, kind="external", requires={"task": "batched"})

    leases = node.post("/v1/leases", {"tasks": ["batched"], "max": 2, "wait": "60s"})
    node.post("/v1/leases:batch", {"reports": [{"lease_id": one["lease_id"], "action": "complete"} for one in leases]})


def create_all(node: Node) -> Ids:
    create_shares(node)
    end_leases_together(node)

    debounce = {"key": "index", "delay": "1h", "max_wait": "1h"}
    replaced = submit(node, debounce=debounce)
    debounced = submit(node, debounce=debounce)
    await_state(node, replaced, "cancelled")

    node.call("PUT", "/v1/queues/tied", {"user": "pinned-team"})
    node.post("/v1/queues/tied:pause")
    tied = submit(node, kind="exec", queue="tied", payload={"command": ["true"]})

    payment = start(node, "payment")
    await_question(node, payment)
    return {"debounced": debounced, "tied": tied, "payment": payment, "next_payment": start(node, "payment", NEXT_DAY)}
