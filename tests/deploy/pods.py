"""A real API server of Kubernetes, and a stand-in for the kubelet, the name server and the pod network.

A pod is a network namespace. Its containers are the commands of the stored StatefulSet, with its variables, user and mounts.
"""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import time

GATEWAY = "10.244.0.1"


def run(command, *more, **options):
    return subprocess.run([*command.split(), *more], check=True, text=True, stdout=subprocess.PIPE, **options).stdout


def until(what, look, limit=240):
    deadline = time.monotonic() + limit
    while True:
        try:
            if seen := look():
                return seen
        except subprocess.CalledProcessError:
            pass
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.5)


def start(command, log, **options):
    with log.open("a") as file:
        return subprocess.Popen(command, stdout=file, stderr=file, start_new_session=True, **options)


def kill(process):
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def enter_own_network(stack):
    """Nothing in it can reach this machine or another one."""
    outer = stack.enter_context(open("/proc/self/ns/net"))  # noqa: SIM115
    os.unshare(os.CLONE_NEWNET)
    stack.callback(os.setns, outer)

    run("ip link set lo up")
    run("ip link add pods address 02:00:00:00:00:01 type bridge")
    run(f"ip address add {GATEWAY}/24 dev pods")
    run("ip link set pods up")


class Kubernetes:
    def __init__(self, folder, stack):
        self.folder = folder
        self.addresses = {}
        self.last_address = 1
        self.service_pod = "relais-0"
        shutil.copy(os.environ["RELAIS_BIN"], folder / "relais")
        enter_own_network(stack)

        names = f"subjectAltName=DNS:kubernetes.default.svc,IP:{GATEWAY}"
        run("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -keyout key -out ca.crt -addext", names, cwd=folder)
        (folder / "tokens").write_text("of-the-test,admin,1,system:masters\n")

        stack.callback(kill, start(["etcd"], folder / "etcd.log", cwd=folder))
        command = f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address {GATEWAY} --secure-port 443
            --advertise-address {GATEWAY} --tls-cert-file ca.crt --tls-private-key-file key --token-auth-file tokens
            --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer test
            --service-account-key-file key --service-account-signing-key-file key"""
        self.api_server = start(command.split(), folder / "api.log", cwd=folder)
        stack.callback(kill, self.api_server)
        until("the API server", lambda: self.kubectl("get --raw /readyz"))

    def kubectl(self, command, *more):
        access = f"--server https://{GATEWAY} --certificate-authority ca.crt --token of-the-test --namespace relais"
        env = {"PATH": os.environ["PATH"], "HOME": str(self.folder)}
        return run(f"kubectl {access} --warnings-as-errors {command}", *more, cwd=self.folder, env=env)

    def get(self, what):
        return json.loads(self.kubectl(f"get -o json {what}"))

    def new_address(self, pod):
        self.last_address += 1
        self.addresses[pod] = f"10.244.0.{self.last_address}"
        self.write_names()
        return self.addresses[pod]

    def write_names(self):
        nodes = self.get("statefulset/relais")["spec"]["serviceName"] + ".relais.svc"
        lines = [f"127.0.0.1 localhost {socket.gethostname()}", f"{GATEWAY} kubernetes.default.svc"]
        for pod, address in self.addresses.items():
            service = "relais.relais.svc" if pod == self.service_pod else ""
            lines.append(f"{address} {pod}.{nodes} {nodes} {service}")
        (self.folder / "hosts").write_text("\n".join([*lines, ""]))
        (self.folder / "host.conf").write_text("multi on\n")


class Pod:
    def __init__(self, kubernetes, number):
        self.kubernetes = kubernetes
        self.name = f"relais-{number}"
        self.folder = kubernetes.folder / self.name
        self.log = kubernetes.folder / f"{self.name}.log"
        self.spec = kubernetes.get("statefulset/relais")["spec"]["template"]["spec"]
        self.user = self.spec["securityContext"]["runAsUser"]
        self.process = None

    def start(self):
        """Each start has a new address. Like the kubelet, it repeats a container that fails."""
        self.address = self.kubernetes.new_address(self.name)
        self.log.write_text("")
        self.fill_volumes()

        containers = [*self.spec["initContainers"], *self.spec["containers"]]
        link = f"pod{self.kubernetes.last_address}"
        script = [
            f"ip link add eth0 type veth peer name {link} netns {os.getpid()}",
            f"nsenter --net --target {os.getpid()} ip link set {link} master pods up",
            f"ip address add {self.address}/24 dev eth0; ip link set eth0 up; ip link set lo up",
            *(f"until unshare --mount sh -ec '{self.script_of(one)}'; do sleep 2; done" for one in containers),
        ]
        self.process = start(["unshare", "--net", "sh", "-ec", "\n".join(script)], self.log, cwd=self.folder)

    def fill_volumes(self):
        (self.folder / "data").mkdir(parents=True, exist_ok=True)
        os.chown(self.folder / "data", self.user, self.user)

        for volume in self.spec["volumes"]:
            folder = self.folder / volume["name"]
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            os.chown(folder, self.user, self.user)
            if "configMap" in volume:
                for name, text in self.kubernetes.get(f"configmap/{volume['configMap']['name']}")["data"].items():
                    (folder / name).write_text(text)
            if "projected" in volume:
                (folder / "token").write_text(self.kubernetes.kubectl("create token", self.spec["serviceAccountName"]))
                shutil.copy(self.kubernetes.folder / "ca.crt", folder)

    def script_of(self, container):
        fields = {"metadata.name": self.name, "metadata.namespace": "relais"}
        env = {"PATH": "/run/bin:/usr/bin:/bin", "HOME": "/var/lib/relais"}
        for variable in container["env"]:
            text = variable.get("value") or fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            env[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda match: env[match[1]], text)

        variables = " ".join(f"{name}={value}" for name, value in env.items())
        as_user = f"setpriv --reuid {self.user} --regid {self.user} --clear-groups --no-new-privs"
        lines = [
            "mount -t tmpfs run /run; mount -t tmpfs lib /var/lib",
            "mount --bind ../hosts /etc/hosts; mount --bind ../host.conf /etc/host.conf",
            "mkdir /run/bin; touch /run/bin/relais; mount --bind ../relais /run/bin/relais",
            *(f"mount --mkdir --bind {mount['name']} {mount['mountPath']}" for mount in container["volumeMounts"]),
            "cd /var/lib/relais",
            f"exec {as_user} env -i {variables} {' '.join(container['command'])}",
        ]
        return "\n".join(lines)

    def stop(self):
        if self.process:
            kill(self.process)
        self.kubernetes.addresses.pop(self.name, None)

    def lose_volume(self):
        self.stop()
        shutil.rmtree(self.folder / "data")

    def has_data(self):
        return any((self.folder / "data").iterdir())

    def await_log(self, words):
        until(f"`{words}` from {self.name}", lambda: words in self.log.read_text())

    def passes_probes(self):
        [container] = self.spec["containers"]
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
            probe = container[kind]["httpGet"]
            url = f"{probe['scheme']}://{self.address}:{ports[probe['port']]}{probe['path']}"
            run("curl --silent --fail --insecure --max-time 10 --noproxy *", url)
        return True
