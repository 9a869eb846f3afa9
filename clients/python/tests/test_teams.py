"""An application and its worker whose tokens can't run commands, with shares and debouncing."""

import pytest
from shop import add, app

from relais_jobs import Relais, RequestRefused, chain


@pytest.fixture(scope="module")
def token(cluster):
    def create(rights):
        return cluster.relais("token", "create", *rights.split(), "-o", "quiet").strip()

    cluster.env["RELAIS_TOKEN"] = create("--role admin")
    app.transport = Relais(cluster.addresses[0], token=create("--role submit --kind external")).transport
    return create


def test_only_the_last_debounced_task_runs_on_a_worker_that_can_only_work(token, worker):
    debounced = add.options(share=7, debounce={"key": "sum", "delay": 0.1, "max_wait": "1m"})
    first = debounced.submit(1, b=1)
    last = debounced.submit(2, b=2)

    worker("shop:app", RELAIS_TOKEN=token("--role work"))
    assert last.result(60) == 4
    assert (first.info()["replaced_by"], last.info()["share"]) == (last.id, "7")

    with pytest.raises(RequestRefused, match="submit `exec` jobs"):
        app.transport.send("POST", "jobs", b'{"kind": "exec", "payload": {"command": ["true"]}}')


def test_a_chain_runs_with_the_grants_of_the_manual(token, worker):
    worker("shop:app", RELAIS_TOKEN=token("--grant work:default --grant read:default"))
    assert chain(add.bind(1, b=2), add.bind(b=4)).submit().result(60) == 7
