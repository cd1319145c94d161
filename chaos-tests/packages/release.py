"""A Helm release in a namespace of its own, on the cluster that the check was given."""

import contextlib
import json
import os
import secrets
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from checking import CHECKOUT, attempt, require, run, wait_for

CHART = CHECKOUT / "deploy/helm"
ROLES = ("controller", "broker")
ROLLOUT_SECONDS = 600
Pod = dict[str, Any]


@dataclass(frozen=True)
class Cluster:
    kubeconfig: Path
    context: str

    @staticmethod
    def from_environment() -> Cluster:
        """Never uses a current context, which may be any cluster that its owner last worked on."""
        path = Path(os.environ.get("CHART_KUBECONFIG", "")).resolve()
        require(path.is_file(), "set CHART_KUBECONFIG to the kubeconfig of a cluster for tests")
        contexts = run("kubectl", f"--kubeconfig={path}", "config", "get-contexts", "-oname")
        names = contexts.splitlines()
        context = os.environ.get("CHART_CONTEXT") or (names[0] if len(names) == 1 else "")
        require(context in names, f"set CHART_CONTEXT to one of the contexts {names} of {path}")
        return Cluster(path, context)

    def kubectl(self) -> list[str]:
        return ["kubectl", f"--kubeconfig={self.kubeconfig}", f"--context={self.context}"]

    def helm(self) -> list[str]:
        return ["helm", f"--kubeconfig={self.kubeconfig}", f"--kube-context={self.context}"]


def image_values(image: str) -> str:
    repository, _, tag = image.rpartition(":")
    return f"--set-string=image.repository={repository},image.tag={tag}"


def is_ready(pod: Pod) -> bool:
    conditions = {item["type"]: item["status"] for item in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


class Release:
    """Pods are named without the release, as in `broker-1`."""

    def __init__(self, cluster: Cluster, image: str, programs: Path, work: Path) -> None:
        self.cluster, self.image, self.programs, self.work = cluster, image, programs, work
        self.namespace = f"kuorum-check-{secrets.token_hex(3)}"
        self.domain = f"{self.namespace}.svc.cluster.local"
        self.client = {"bootstrap.servers": f"kuorum-bootstrap.{self.domain}:9092"}
        # The options with which `kuorum` logs in, if the release is secured.
        self.login: list[str] = []

    @contextlib.contextmanager
    def in_new_namespace(self) -> Iterator[None]:
        self.kubectl("create", "namespace", self.namespace)
        try:
            level = "pod-security.kubernetes.io/enforce=restricted"
            self.kubectl("label", "namespace", self.namespace, level)
            yield
        except Exception:
            self.save_logs()
            raise
        finally:
            # A release with racks has objects outside its namespace.
            self.try_helm("uninstall", "kuorum")
            self.kubectl("delete", "namespace", self.namespace)

    def save_logs(self) -> None:
        print(self.kubectl("get", "pods"), file=sys.stderr)
        (self.work / "events.log").write_text(self.kubectl("events"))
        for name in self.kubectl("get", "pods", "-oname").split():
            done = attempt(*self.cluster.kubectl(), f"--namespace={self.namespace}", "logs", name)
            (self.work / f"{Path(name).name}.log").write_text(done.stdout + done.stderr)
        print(f"the logs are in {self.work}", file=sys.stderr)

    def kubectl(self, *arguments: str) -> str:
        command = [*self.cluster.kubectl(), f"--namespace={self.namespace}", *arguments]
        return run(*command, seconds=ROLLOUT_SECONDS)

    def try_helm(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        options = [f"--namespace={self.namespace}", f"--timeout={ROLLOUT_SECONDS}s"]
        return attempt(*self.cluster.helm(), *arguments, *options, seconds=2 * ROLLOUT_SECONDS)

    def helm(self, *arguments: str | Path) -> None:
        done = self.try_helm(*arguments)
        require(done.returncode == 0, f"helm {arguments} failed:\n{done.stderr}")

    def install(self, *options: str, chart: Path = CHART) -> None:
        # Seven nodes must fit on a machine with two cores.
        values = [f"--set={role}.resources.requests.cpu=50m" for role in ROLES]
        if file := os.environ.get("CHART_VALUES"):
            values.append(f"--values={file}")
        self.helm("install", "kuorum", chart, "--wait", image_values(self.image), *values, *options)

    def upgrade(self, *options: str) -> None:
        self.helm("upgrade", "kuorum", CHART, "--reuse-values", *options)

    def refuse_upgrade(self, option: str, cause: str) -> str:
        return self.refuse(cause, "upgrade", "kuorum", CHART, "--reuse-values", option)

    def refuse(self, cause: str, *arguments: str | Path) -> str:
        """Requires Helm to fail and to print the cause. Returns its output."""
        done = self.try_helm(*arguments)
        output = done.stdout + done.stderr
        require(done.returncode != 0 and cause in output, f"helm {arguments} gave:\n{output}")
        return output

    def kuorum(self, line: str, pod: str = "") -> str:
        """Runs a command through the admin Service, or against one controller."""
        scheme = "https" if self.login else "http"
        host = f"kuorum-{pod}.kuorum-nodes" if pod else "kuorum-admin"
        admin = f"--admin={scheme}://{host}.{self.domain}:9132"
        return run(self.programs / "kuorum", admin, *self.login, *line.split())

    def create_secret(self, name: str, *files: str | Path) -> None:
        self.kubectl("create", "secret", "generic", name, *(f"--from-file={f}" for f in files))

    def pods(self) -> dict[str, Pod]:
        selector = "--selector=app.kubernetes.io/component in (broker,controller)"
        pods = json.loads(self.kubectl("get", "pods", selector, "-ojson"))["items"]
        return {pod["metadata"]["name"].removeprefix("kuorum-"): pod for pod in pods}

    def ready(self) -> dict[str, str]:
        """Returns the uid of each pod that is ready."""
        return {name: pod["metadata"]["uid"] for name, pod in self.pods().items() if is_ready(pod)}

    def wait_until_ready(self, *names: str) -> None:
        wait_for(f"{names} to be ready", lambda: self.ready().keys() >= set(names), interval=2)

    def settle(self) -> None:
        for role in ROLES:
            self.kubectl("rollout", "status", f"statefulset/kuorum-{role}")

    def delete(self, *names: str) -> None:
        self.kubectl("delete", "pods", *(f"kuorum-{name}" for name in names))

    def disable(self, *names: str) -> None:
        """Keeps pods from running until they are deleted. No registry is asked for this image."""
        for name in names:
            self.kubectl("set", "image", f"pod/kuorum-{name}", "*=INVALID")
        wait_for(f"{names} to stop", lambda: self.ready().keys().isdisjoint(names), interval=2)

    def lose_volume(self, name: str) -> None:
        self.kubectl("delete", "pvc", f"data-kuorum-{name}", "--wait=false")
        self.delete(name)

        def has_started() -> bool:
            containers = self.pods().get(name, {}).get("status", {}).get("containerStatuses", [])
            return any(container["started"] for container in containers)

        wait_for(f"{name} on a new volume", has_started, interval=2)
