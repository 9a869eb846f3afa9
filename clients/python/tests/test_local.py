"""The mode without a cluster."""

import asyncio

import pytest
from shop import add, app, meet, misbehave

from relais_jobs import JobFailed, RelaisError
from relais_jobs.testing import local


def test_tasks_run_at_their_submit_as_they_would_in_a_cluster(tmp_path, monkeypatch):
    monkeypatch.setenv("FOLDER", str(tmp_path))
    with local(app) as jobs:
        assert add.submit((1,), [2]).result() == [1, 2]
        assert add.map([1, 2]).result() == [1, 2]
        assert misbehave.submit("resume").result() == [1, 2, 3, 4]
        assert asyncio.run(meet.asubmit("a", [])).output() == "a is here\na leaves\n"
        with pytest.raises(JobFailed, match="KeyError"):
            misbehave.submit("error").result()
        assert len(jobs[-1]["attempts"]) == 3
        with pytest.raises(RelaisError, match="can't finish without a cluster"):
            app.command(["true"]).result()
        assert jobs[-1]["payload"]["command"] == ["true"]
    assert add(1, 2) == 3
