"""Leaves a service that was rolled back, and one in the middle of a deploy. `deploys.rs` goes on from there."""

from released_node import Node, until


def deploy(node: Node, service: str, script: str, healthy_for: str = "1s") -> None:
    """The script is a file, so a rollback needs a file that only the history of deploys still names."""
    definition = {
        "command": ["sh", "serve.sh"],
        "files": [{"path": "serve.sh", "content": script}],
        "queue": "served",
        "count": 2,
        "healthy_for": healthy_for,
        "on_disconnect": "continue",
        "alert": {"late": "1d"},
    }
    node.call("PUT", f"/v1/services/{service}", definition)


def await_deploy(node: Node, service: str, number: int) -> None:
    def has_succeeded() -> bool:
        newest = node.get(f"/v1/services/{service}")["deploy"]
        return (newest["number"], newest["state"]) == (number, "succeeded")

    until(f"deploy {number} of {service}", has_succeeded)


def has_new_instance(node: Node, service: str) -> bool:
    instances = node.get(f"/v1/services/{service}")["instances"]
    return any(instance["state"] == "healthy" and not instance["outdated"] for instance in instances)


def create_all(node: Node) -> None:
    node.call("PUT", "/v1/queues/served", {"service_slots": 4, "trusted": True})

    deploy(node, "reverted", "exec sleep 100001")
    await_deploy(node, "reverted", 1)
    deploy(node, "reverted", "exec sleep 100002")
    await_deploy(node, "reverted", 2)
    deploy(node, "reverted", "echo broken; exit 1")
    await_deploy(node, "reverted", 4)

    deploy(node, "updating", "exec sleep 100003")
    await_deploy(node, "updating", 1)
    # The second instance is not replaced before the first one has been healthy for this long.
    deploy(node, "updating", "exec sleep 100004", healthy_for="1h")
    until("a new instance", lambda: has_new_instance(node, "updating"))
    # This counts only for later instances, so the deploy stays open until a test starts the node again.
    node.call("PATCH", "/v1/services/updating", {"healthy_for": "1s"})
