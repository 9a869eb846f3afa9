"""The first example of the manual, in a new virtual environment outside the checkout."""

import re
import subprocess
import sys

import pytest
from conftest import HERE

ROOT = HERE.parents[2]


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_the_example_of_the_manual_runs(cluster, worker, tmp_path, source):
    env = {name: value for name, value in cluster.env.items() if name != "PYTHONPATH"}

    def run(*command):
        return subprocess.run(command, cwd=tmp_path, env=env, check=True, text=True, stdout=subprocess.PIPE).stdout

    run(sys.executable, "-m", "venv", "--without-pip", "venv")
    package = f"relais-jobs @ git+file://{ROOT}#subdirectory=clients/python"
    if source == "wheel":
        run(sys.executable, "-m", "pip", "wheel", "--quiet", HERE.parent)
        [package] = tmp_path.glob("*.whl")
    run(sys.executable, "-m", "pip", "--python", "venv/bin/python", "install", "--quiet", package)
    manual = "".join((ROOT / "docs" / folder / "python.md").read_text() for folder in ("guides", "reference"))
    for name, code in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", manual, re.DOTALL):
        (tmp_path / name).write_text(code)
    command = ["venv/bin/relais-jobs", "worker", "mail:app"]
    cluster.workers.append(subprocess.Popen(command, cwd=tmp_path, env=env))
    assert run("venv/bin/python", "main.py").splitlines() == [
        "{'sent': 'a@example.org'}",
        "sending to a@example.org",
        "[{'sent': 'b@example.org'}, {'sent': 'c@example.org'}]",
    ]
    run("venv/bin/python", "-c", "import test_mail; test_mail.test_send()")
