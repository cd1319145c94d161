"""A real Kubernetes control plane, and a stand-in for the scheduler and the kubelet."""

import base64
import json
import os
import secrets
import signal
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from containers import Container
from network import GATEWAY, Network, require, run, wait_for

SERVER = "https://127.0.0.1:6443"


class ControlPlane:
    """etcd, the API server, and the controllers of StatefulSets and disruption budgets."""

    def __init__(self, work: Path) -> None:
        def start(*command: str) -> None:
            with (work / f"{command[0]}.log").open("w") as log:
                subprocess.Popen(command, stdout=log, stderr=log)

        self.token = secrets.token_hex()
        (work / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        key, certificate = work / "api.key", work / "api.crt"
        run(
            *"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api".split(),
            *("-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate),
        )
        start("etcd", f"--data-dir={work}/etcd")
        start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            f"--advertise-address={GATEWAY}",
            "--service-cluster-ip-range=10.98.0.0/24",
            f"--token-auth-file={work}/tokens.csv",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            f"--service-account-issuer={SERVER}",
        )
        self.trust = ssl.create_default_context(cafile=certificate)
        wait_for("the API server", lambda: self.call("GET", "/api/v1/namespaces/default"), 300)

        os.environ.update(KUBECONFIG=f"{work}/kubeconfig", KUBECACHEDIR=f"{work}/cache")
        cluster = (f"--server={SERVER}", f"--certificate-authority={certificate}")
        run("kubectl", "config", "set-cluster", "check", *cluster)
        run("kubectl", "config", "set-credentials", "admin", f"--token={self.token}")
        run("kubectl", "config", "set-context", "check", "--cluster=check", "--user=admin")
        run("kubectl", "config", "use-context", "check")
        start(
            "kube-controller-manager",
            f"--kubeconfig={work}/kubeconfig",
            "--controllers=statefulset,disruption,serviceaccount",
            "--leader-elect=false",
            "--secure-port=0",
        )

    def call(self, method: str, path: str, body: object = None) -> Any:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(SERVER + path, data, headers, method=method)
        with urllib.request.urlopen(request, timeout=30, context=self.trust) as response:
            return json.load(response)


class Kubelet:
    """Runs the pods of one namespace from their specifications, and reports their readiness."""

    def __init__(self, api: ControlPlane, network: Network, work: Path, namespace: str) -> None:
        self.api, self.network, self.namespace = api, network, namespace
        self.base = f"/api/v1/namespaces/{namespace}"
        self.work = work / namespace
        (self.work / "empty").mkdir(parents=True)
        self.running: dict[str, Container] = {}
        self.restarts = 0

    def settle(self, before_stop: Callable[[str], None] = lambda _pod: None) -> None:
        """Works until every StatefulSet has all its pods ready, in its newest revision."""
        path = f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets"

        def is_settled(it: Any) -> bool:
            status, wanted = it["status"], it["spec"]["replicas"]
            counts = (status.get("updatedReplicas"), status.get("readyReplicas"))
            is_current = status.get("observedGeneration") == it["metadata"]["generation"]
            return is_current and counts == (wanted, wanted)

        def step() -> bool:
            for pod in self.api.call("GET", f"{self.base}/pods")["items"]:
                if "deletionTimestamp" in pod["metadata"]:
                    before_stop(pod["metadata"]["name"])
                self.synchronise(pod)
            return all(map(is_settled, self.api.call("GET", path)["items"]))

        wait_for(f"the pods of {self.namespace}", step, 300)

    def synchronise(self, pod: Any) -> None:
        name = pod["metadata"]["name"]
        path = f"{self.base}/pods/{name}"
        if "deletionTimestamp" in pod["metadata"]:
            code = self.running.pop(name).stop(signal.SIGTERM)
            require(code == 0, f"{name} exited with {code} on SIGTERM")
            self.api.call("DELETE", f"{path}?gracePeriodSeconds=0")
            self.restarts += 1
            return
        if name not in self.running:
            binding = {"metadata": {"name": name}, "target": {"name": "machine"}}
            self.api.call("POST", f"{path}/binding", binding)
            self.running[name] = self.start(pod)
        self.running[name].require_running()
        ready = str(self.probe(pod, "readinessProbe") and self.probe(pod, "livenessProbe"))
        conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
        if conditions.get("Ready") != ready:
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            condition = {"type": "Ready", "status": ready, "lastTransitionTime": now}
            status = {"phase": "Running", "conditions": [condition]}
            self.api.call("PATCH", f"{path}/status", {"status": status})

    def probe(self, pod: Any, kind: str) -> bool:
        get = pod["spec"]["containers"][0][kind]["httpGet"]
        address = self.running[pod["metadata"]["name"]].address
        try:
            url = f"http://{address}:{port_of(pod, get['port'])}{get['path']}"
            urllib.request.urlopen(url, timeout=2).close()
        except OSError:
            return False
        return True

    def start(self, pod: Any) -> Container:
        spec, name = pod["spec"]["containers"][0], pod["metadata"]["name"]
        fields = {"metadata.name": name, "status.hostIP": GATEWAY}
        variables = {
            it["name"]: it.get("value") or fields[it["valueFrom"]["fieldRef"]["fieldPath"]]
            for it in spec["env"]
        }
        domain = f"{self.namespace}.svc.cluster.local"
        host = f"{name}.{pod['spec']['subdomain']}.{domain}"
        container = Container(self.network, self.work, host, variables)
        # With this, the image's user can write nowhere but on its volume, as with a read-only root.
        container.mount(self.work / "empty", "/tmp", "ro")
        volumes = {it["name"]: it for it in pod["spec"]["volumes"]}
        for mount in spec["volumeMounts"]:
            source = self.directory_of(volumes[mount["name"]], name)
            container.mount(source, mount["mountPath"], "ro" if mount.get("readOnly") else "rw")

        for service in self.api.call("GET", f"{self.base}/services")["items"]:
            if service["spec"]["selector"].items() <= pod["metadata"]["labels"].items():
                self.network.names[f"{service['metadata']['name']}.{domain}"] = container.address
                for port in service["spec"].get("ports", []):
                    inside = (container.address, port_of(pod, port["targetPort"]))
                    if "nodePort" in port:
                        self.network.publish((GATEWAY, port["nodePort"]), inside)
        container.start([it.replace("$(POD_NAME)", name) for it in spec["command"]])
        return container

    def directory_of(self, volume: Any, pod: str) -> Path:
        if claim := volume.get("persistentVolumeClaim"):
            return self.work / str(claim["claimName"])
        if source := volume.get("secret"):
            data = self.api.call("GET", f"{self.base}/secrets/{source['secretName']}")["data"]
            files = {name: base64.b64decode(text).decode() for name, text in data.items()}
        else:
            source = volume["configMap"]
            files = self.api.call("GET", f"{self.base}/configmaps/{source['name']}")["data"]
        directory = self.work / f"{pod}-{volume['name']}"
        directory.mkdir(exist_ok=True)
        for name, text in files.items():
            (directory / name).write_text(text)
            (directory / name).chmod(source["defaultMode"])
            os.chown(directory / name, 0, 65532)
        return directory

    def stop(self) -> None:
        for container in self.running.values():
            container.stop(signal.SIGKILL)


def port_of(pod: Any, name: str) -> int:
    ports = pod["spec"]["containers"][0]["ports"]
    return int({it["name"]: it["containerPort"] for it in ports}[name])
