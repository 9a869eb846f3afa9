"""Has the admin of one queue apply a project, lower a limit and pause the queue. `queue_admins.rs` continues as that admin."""

import copy
import shutil
from pathlib import Path

from objects import Ids, await_state
from pipelines import await_step, start
from released_node import ROOT, Node


def apply_project(team: Node, url: str) -> None:
    project = ROOT / "team_project"
    shutil.copytree(Path(__file__).with_name("team_project"), project)
    (project / "models").mkdir()
    for number in range(9):
        (project / f"models/{number}.sql").write_text(f"select {number}\n")

    team.call("PUT", "/v1/secrets/lab-url", {"value": f"{url}/takes"})
    team.run("apply", str(project))


def delete_objects(team: Node) -> None:
    """The rows that remain still name the team's queue."""
    team.call("PUT", "/v1/channels/lab-deleted", {"type": "webhook", "url": {"secret": "lab-url"}})
    team.call("DELETE", "/v1/channels/lab-deleted")

    team.call("PUT", "/v1/workflows/handed-over", {"steps": {"work": {"queue": "lab", "run": "true"}}})
    await_state(team, start(team, "handed-over"), "succeeded")
    team.call("DELETE", "/v1/workflows/handed-over")


def create_all(node: Node, url: str) -> tuple[Ids, dict[str, str]]:
    """Returns the ids of the open work, and the tokens."""
    node.call("PUT", "/v1/queues/lab", {"concurrency": 4})
    team = copy.copy(node)
    team.token = node.post("/v1/tokens", {"role": "admin", "name": "lab-admin", "queues": ["lab"]})["token"]
    team.post("/v1/tokens", {"role": "submit", "name": "lab-ci"})

    apply_project(team, url)
    delete_objects(team)

    team.post("/v1/queues/lab:pause")
    build = start(team, "lab-build")
    await_step(team, build, "count", "queued")
    return {"lab_build": build}, {"lab_admin": team.token}
