"""Lost pods, lost volumes and bad updates. Each begins and ends with six pods that are ready."""

import socket
import time

from checking import require, wait_for
from clients import Writer
from release import Pod, Release

# Kubernetes stops the first pod of an update at once, and the next 5 s after that one is ready.
WATCH_SECONDS = 15


def identity(pod: Pod) -> object:
    """What must not depend on who created a pod."""
    metadata = pod["metadata"]
    owners = [(owner["uid"], owner["controller"]) for owner in metadata["ownerReferences"]]
    spec = pod["spec"] | {"nodeName": None}
    return metadata["labels"], metadata["annotations"]["kuorum/settings"], owners, spec


def lost_broker(release: Release, writer: Writer) -> None:
    # Kubernetes itself creates this one, because the lower pods are ready.
    release.delete("broker-3")
    release.wait_until_ready("broker-3")
    expected = identity(release.pods()["broker-3"])
    release.disable("broker-1")
    release.delete("broker-3")
    release.wait_until_ready("broker-3")
    writer.wait_for_progress()
    found = identity(release.pods()["broker-3"])
    require(found == expected, f"the new pod is\n{found}\nbut Kubernetes made\n{expected}")

    # This leaves the pod in the phase Failed, as an eviction by the kubelet does.
    old = release.ready()["broker-2"]
    release.kubectl("patch", "pod/kuorum-broker-2", '-p={"spec": {"activeDeadlineSeconds": 1}}')
    wait_for("a new broker 2", lambda: release.ready().get("broker-2", old) != old, 240, interval=2)
    writer.wait_for_progress()
    release.delete("broker-1")
    print("  while broker 1 cannot run, a deleted and a failed pod return, and writes go on")


def lost_controller_volume(release: Release, _writer: Writer) -> None:
    empty = "controller-1001"
    release.lose_volume(empty)
    release.delete("controller-1002")
    release.wait_until_ready("controller-1002", "controller-1003")
    address = release.pods()[empty]["status"]["podIP"]
    host = f"kuorum-{empty}.kuorum-nodes.{release.domain}"
    wait_for(f"the new address of {empty}", lambda: socket.gethostbyname(host) == address)
    require(Writer.TOPIC in release.kuorum("topics list", empty), f"{empty} lists no topic")
    require(empty not in release.ready(), f"{empty} is ready although it cannot vote")
    release.kuorum("quorum replace 1001", empty)
    print("  1001 has lost its volume: 1002 returns, and 1001 forwards `quorum replace`")


def refused_setting(release: Release, _writer: Writer) -> None:
    before = release.ready(), release.kubectl("get", "configmaps", "-ojson")
    release.refuse_upgrade(r"--set=config.log\.retention\.ms=7d", "log.retention.ms")
    after = release.ready(), release.kubectl("get", "configmaps", "-ojson")
    require(after == before, "a refused upgrade changed a pod or a ConfigMap")
    release.delete("broker-1")
    release.wait_until_ready("broker-1")
    print("  log.retention.ms=7d is refused beforehand, and a deleted pod starts")


def require_unchanged(release: Release, ready: dict[str, str]) -> None:
    deadline = time.monotonic() + WATCH_SECONDS
    while time.monotonic() < deadline:
        stopped = ready.items() - release.ready().items()
        require(not stopped, f"{stopped} stopped while another pod of its role was down")
        time.sleep(2)


def update_while_two_are_down(release: Release, writer: Writer) -> None:
    down = ("broker-1", "controller-1001")
    others = {name: uid for name, uid in release.ready().items() if name not in down}
    release.disable(*down)
    # Helm reads this number as a float.
    release.upgrade(r"--set-json=config.log\.retention\.ms=864000000")
    require_unchanged(release, others)
    release.kubectl("rollout", "restart", "statefulsets")
    require_unchanged(release, others)
    writer.wait_for_progress()
    release.delete(*down)
    release.settle()
    require(others.items().isdisjoint(release.ready().items()), "the update left out a pod")
    print("  an upgrade and `rollout restart` wait for a broker and a controller, and then finish")


def broken_update(release: Release, writer: Writer) -> None:
    others = {name: uid for name, uid in release.ready().items() if name != "broker-3"}
    release.upgrade("--no-hooks", "--set=broker.imageTag=-invalid")
    wait_for("the update", lambda: "broker-3" not in release.ready(), interval=2)
    require_unchanged(release, others)
    writer.wait_for_progress()
    release.upgrade("--set=broker.imageTag=")
    release.delete("broker-3")
    print("  without hooks, a wrong image stops one pod, and can be corrected")


def run_all(release: Release, writer: Writer) -> None:
    names = release.pods()
    for fault in (
        lost_broker,
        lost_controller_volume,
        refused_setting,
        update_while_two_are_down,
        broken_update,
    ):
        fault(release, writer)
        release.wait_until_ready(*names)
        writer.wait_for_progress()
