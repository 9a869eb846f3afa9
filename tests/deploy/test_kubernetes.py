"""The files of deploy/kubernetes. It needs root, Python 3.12, etcd, kube-apiserver, kubectl, and RELAIS_BIN."""

import base64
import json
import os
from contextlib import ExitStack
from pathlib import Path

import pytest
from pods import Kubernetes, Pod, run, until

MANIFESTS = Path(__file__).resolve().parents[2] / "deploy/kubernetes"


class Cluster:
    def __init__(self, kubernetes, pods):
        self.kubernetes = kubernetes
        self.pods = pods
        for pod in reversed(pods):
            pod.start()

        secret = until("the Secret", lambda: kubernetes.get("secret/relais-cluster"))
        self.secret = {name: base64.b64decode(value).decode() for name, value in secret["data"].items()}
        until("the first node", pods[0].passes_probes)
        self.first_job = self.relais(pods[0], "submit -o quiet -- true").strip()
        self.relais(pods[0], "cluster set replace_after=10s")
        self.await_whole()

    def relais(self, pod, command):
        env = {"RELAIS_ADDR": f"{pod.address}:7700", "RELAIS_TOKEN": self.secret["token"]}
        return run(f"timeout 120 {os.environ['RELAIS_BIN']} {command}", env=env)

    def is_whole_at(self, pod):
        view = json.loads(self.relais(pod, "cluster status -o json"))
        return view["mode"] == "quorum" and view["nodes"]["online"] == 3 and view["high_availability"]

    def await_whole(self):
        for pod in self.pods:
            until(f"the probes of {pod.name}", pod.passes_probes)
        for pod in self.pods:
            until(f"three voters at {pod.name}", lambda pod=pod: self.is_whole_at(pod))
            assert self.first_job in self.relais(pod, f"job -o json {self.first_job}")
            assert self.relais(pod, f"submit --follow --node {pod.name} -- ls /run/relais") == "join\n"

    def store_secret(self):
        values = [f"--from-literal={name}={value}" for name, value in self.secret.items()]
        self.kubernetes.kubectl("create secret generic relais-cluster", *values)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with ExitStack() as stack:
        kubernetes = Kubernetes(tmp_path_factory.mktemp("kubernetes"), stack)
        kubernetes.kubectl("create namespace relais")
        kubernetes.kubectl("label namespace relais pod-security.kubernetes.io/warn=restricted")
        kubernetes.kubectl("apply --validate=strict --kustomize", MANIFESTS)

        pods = [Pod(kubernetes, number) for number in range(3)]
        for pod in pods:
            stack.callback(pod.stop)
        yield Cluster(kubernetes, pods)


def test_no_log_has_a_token(cluster):
    for pod in cluster.pods:
        assert "rl1." not in pod.log.read_text()
        assert cluster.secret["token"] not in pod.log.read_text()


def test_all_pods_come_back_at_new_addresses(cluster):
    for pod in cluster.pods:
        pod.stop()
    for pod in cluster.pods:
        pod.start()
    cluster.await_whole()


def test_a_first_pod_without_its_volume_founds_no_second_cluster(cluster):
    first, *others = cluster.pods
    kubernetes = cluster.kubernetes
    for pod in others:
        pod.stop()
    first.lose_volume()
    kubernetes.service_pod = others[0].name

    first.start()
    first.await_log("the cluster exists")

    kubernetes.kubectl("delete rolebinding relais")
    first.await_log("Kubernetes has answered 403")

    # A pod that has its volume needs nothing from Kubernetes.
    for pod in others:
        pod.start()
    for pod in others:
        until(f"the probes of {pod.name}", pod.passes_probes)

    kubernetes.kubectl("delete secret relais-cluster")
    kubernetes.kubectl("apply --kustomize", MANIFESTS)
    first.await_log("the Secret relais-cluster is missing")
    assert not first.has_data()

    cluster.store_secret()
    cluster.await_whole()
