"""Runs the Helm chart on a real cluster. docs/kubernetes.md says what it needs."""

import contextlib
import functools
import json
import os
import secrets
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import chart_faults
import clients
from checking import CHECKOUT, Failure, require, run, wait_for
from release import CHART, Cluster, Release, image_values

# The longest that a write may wait during an update of healthy pods.
MAX_PAUSE_SECONDS = 3.5
# Large enough that Helm would print it with an exponent.
USER_ID = 1_000_680_000
BALANCED = "external.type=LoadBalancer,external.allowUnauthenticated=true"
BOOTSTRAP = "external.bootstrap.enabled=true"
GOOGLE_IDENTITY = r"serviceAccount.annotations.iam\.gke\.io/gcp-service-account=a"
REFUSED = {
    "broker.replicas=2": "lower it in config",
    "broker.replica=4": "replica",
    "controller.replicas=5": "must stay 3",
    "clusterId=other": "clusterId must stay",
    r"config.node\.id=7": "sets node.id itself",
    "auth.secret=users": "needs tls.secret",
    "external.type=NodePort": "would open the cluster",
    r"commonLabels.app\.kubernetes\.io/name=x": "sets the label",
    rf"{GOOGLE_IDENTITY},config.archive\.url=gs://kuorum": "serviceAccount.create",
    BALANCED: "set external.host",
    BOOTSTRAP: "needs external.type",
    f"{BALANCED},external.type=NodePort,{BOOTSTRAP},external.firstNodePort=31089": "node port",
}


def defaults(release: Release) -> None:
    release.install()
    clients.commit_a_transaction(release.client)
    release.kubectl(
        "exec", "kuorum-broker-1", "--", "kuorum", "status", "--admin=kuorum-admin:9132"
    )
    print("  six restricted pods start, and a transaction commits")

    for values, advice in REFUSED.items():
        release.refuse_upgrade(f"--set={values}", advice)
    host = "--set-literal=external.host=kafka-{id}.example.com"
    annotation = "--set-literal=external.annotations.name=kafka-{id}"
    release.upgrade(f"--set={BALANCED}", host, annotation, "--dry-run=server")
    print(f"  {len(REFUSED)} sets of wrong values are refused")

    scale(release)
    release.helm("uninstall", "kuorum", "--wait", "--cascade=foreground")
    # Helm does not wait for the replacer's pods (ADR 51), which may still be stopping.
    for name, pod in release.pods().items():
        require("deletionTimestamp" in pod["metadata"], f"{name} outlived its release")
    release.install("--set=replacePods=false")
    clients.read_back(release.client)
    print("  installed again without the pod replacer, the nodes start with their records")


def scale(release: Release) -> None:
    six = release.ready()
    release.upgrade("--wait", "--set=broker.replicas=4")
    seven = release.ready()
    require(six.items() < seven.items(), "a new broker restarted others")
    release.kuorum("topics create spread --partitions 4")
    release.refuse_upgrade("--set=broker.replicas=3", "still have replicas")
    release.refuse("still have replicas", "rollback", "kuorum", "1")
    require(release.ready() == seven, "a refused command stopped a broker")
    # Helm leaves a refused rollback pending, which only another rollback ends.
    release.helm("rollback", "kuorum", "2")
    release.kuorum("brokers decommission 4")
    release.upgrade("--set=broker.replicas=3")
    wait_for("broker 4 to go", lambda: release.pods().keys() == six.keys(), interval=2)
    print("  a fourth broker joins, and can be removed only once it is decommissioned")


def faults(release: Release) -> None:
    release.install()
    writer = clients.Writer(release.client)
    chart_faults.run_all(release, writer)
    names = release.pods()
    release.kubectl("delete", "pods", "--all")
    release.wait_until_ready(*names)
    print(f"  after all pods were deleted, none of {writer.verify()} writes failed or was lost")


@contextlib.contextmanager
def rolling_update(what: str, release: Release, writer: clients.Writer) -> Iterator[None]:
    """Requires the block to replace every pod, without a long pause of the writes."""
    before, writer.longest_wait = release.ready(), 0
    yield
    replaced = release.ready().items() - before.items()
    require(len(replaced) == len(release.pods()), f"{what} replaced only {replaced}")
    writer.wait_for_progress()
    report = f"{what}: the slowest write took {writer.longest_wait:.1f} s"
    require(writer.longest_wait <= MAX_PAUSE_SECONDS, report)
    print(f"  {report}")


@functools.cache
def previous_image() -> str:
    if image := os.environ.get("CHART_OLD_IMAGE"):
        return image
    require(os.environ.get("BEFORE"), "the upgrade needs BEFORE or CHART_OLD_IMAGE")
    return load(Path(os.environ["BEFORE"]))


def upgrade(release: Release) -> None:
    archive = release.work / "previous.tgz"
    tree = f"{os.environ['PREVIOUS']}:deploy/helm"
    run("git", "-C", CHECKOUT, "archive", "--prefix=kuorum/", f"--output={archive}", tree)
    release.install(image_values(previous_image()), chart=archive)
    writer = clients.Writer(release.client)
    with rolling_update("the upgrade from the previous release", release, writer):
        release.upgrade("--wait", image_values(release.image))
    chart_faults.run_all(release, writer)
    with rolling_update("the rollback", release, writer):
        release.helm("rollback", "kuorum", "1", "--wait")
    print(f"  none of {writer.verify()} writes failed or was lost")


def machine_addresses(release: Release) -> list[str]:
    path = '{.items[*].status.addresses[?(@.type=="InternalIP")].address}'
    return release.kubectl("get", "nodes", f"-ojsonpath={path}").split()


def create_certificates(release: Release) -> Path:
    """Runs the command of docs/kubernetes.md."""
    pods = [f"broker-{n}" for n in (1, 2, 3)] + [f"controller-{n}" for n in (1001, 1002, 1003)]
    names = [f"{pod}.kuorum-nodes" for pod in pods] + ["bootstrap", "admin"]
    hosts = [f"kuorum-{name}.{release.domain}" for name in names] + machine_addresses(release)
    nodes, files = f"--nodes=kuorum={'+'.join(hosts)}", release.work / "security"
    run(release.programs / "kuorum", "security", "init", nodes, f"--dir={files}")
    return files


def secured(release: Release) -> None:
    files = create_certificates(release)
    release.create_secret("tls", files / "nodes/kuorum/node.pem", files / "ca.pem")
    release.create_secret("users", files / "admin.scram")
    values = f"--set=tls.secret=tls,auth.secret=users,external.type=NodePort,{BOOTSTRAP}"
    release.install(values, "--set=podManagementPolicy=Parallel")
    lines = (files / "admin.librdkafka.properties").read_text().splitlines()
    settings = dict(line.split("=", 1) for line in lines if not line.startswith("#"))
    machine = machine_addresses(release)[0]
    settings["bootstrap.servers"] = f"{machine}:31090,{machine}:31091,{machine}:31092"
    clients.commit_a_transaction(settings)
    release.login = [f"--command-config={files}/admin.properties"]
    release.kuorum("status")
    print("  TLS, logins and node ports: a transaction commits from outside")

    release.refuse_upgrade("--set=tls.keyStore=missing.pem", "missing.pem")
    writer = clients.Writer(settings)
    ordered = "--set=podManagementPolicy=OrderedReady"
    advice = release.refuse_upgrade(ordered, "--cascade=orphan").split("`")[1]
    release.kubectl(*advice.split()[1:])
    with rolling_update("from Parallel to OrderedReady", release, writer):
        release.upgrade("--wait", ordered, r"--set=config.num\.partitions=2")
    chart_faults.lost_controller_volume(release, writer)
    print(f"  none of {writer.verify()} writes failed or was lost")


def smallest(release: Release) -> None:
    """Uses the entries of a Secret of type kubernetes.io/tls."""
    files = create_certificates(release)
    store = files / "nodes/kuorum/node.pem"
    run("openssl", "pkey", "-in", store, "-out", files / "tls.key")
    run("openssl", "x509", "-in", store, "-out", files / "tls.crt")
    release.create_secret("tls", files / "tls.key", files / "tls.crt", f"ca.crt={files}/ca.pem")
    values = {
        "tls": {"secret": "tls", "keyStore": "", "trustStore": "ca.crt"},
        # Not every cluster has zones, but every machine has this label.
        "racks.label": "kubernetes.io/os",
        "priorityClassName": release.namespace,
        "userId": USER_ID,
        "commonLabels.team": "payments",
        "broker.podLabels.tier": "data",
        "broker.env": [{"name": "STORE", "value": "/extra/ca.crt"}],
        "broker.extraVolumes": [{"name": "extra", "secret": {"secretName": "tls"}}],
        "broker.extraVolumeMounts": [{"name": "extra", "mountPath": "/extra"}],
        "broker.config": {"ssl.truststore.location": "${env:STORE}"},
    }
    options = [f"--set-json={key}={json.dumps(value)}" for key, value in values.items()]
    release.kubectl("create", "priorityclass", release.namespace, "--value=-1")
    try:
        release.install(f"--values={CHART}/values-single.yaml", *options)
        # The check of the settings needs the node's variables and volumes.
        release.upgrade("--wait")
    finally:
        release.kubectl("delete", "priorityclass", release.namespace)
    tls = {"security.protocol": "SSL", "ssl.ca.location": str(files / "ca.pem")}
    clients.commit_a_transaction(release.client | tls)
    print("  one broker and one controller, with tls.key and tls.crt: a transaction commits")

    pod = release.pods()["broker-1"]
    require(pod["metadata"]["labels"].keys() >= {"team", "tier"}, "a label is missing")
    require(pod["spec"]["priority"] == -1, "the priority class is not used")
    require(pod["spec"]["securityContext"]["runAsUser"] == USER_ID, "userId is not used")
    require(pod["status"]["containerStatuses"][0]["restartCount"] == 0, "the broker has crashed")
    config = "/etc/kuorum/kuorum-broker-1.properties"
    settings = release.kubectl("exec", "kuorum-broker-1", "--", "kuorum-server", "settings", config)
    require("broker.rack=linux" in settings, f"the label is not the rack:\n{settings}")
    print("  the broker has its rack, labels, priority, user and extra volume")


def check_manifests(cluster: Cluster) -> None:
    """Covers what would fail only with a mesh, IPv6, assigned users or `kubectl apply`."""
    values = f"--set={BALANCED},external.type=NodePort,racks.label=zone,userId=assigned"
    text = run(*cluster.helm(), "template", "kuorum", CHART, "--namespace=other", values)
    for manifest in text.split("\n---\n"):
        if "\nkind: Cluster" not in manifest:
            require('\n  namespace: "other"\n' in manifest, f"no namespace in\n{manifest}")
        if "helm.sh/hook:" in manifest:
            require("sidecar.istio.io/inject" in manifest, f"a sidecar would join\n{manifest}")
    require("0.0.0.0" not in text, "a listener would not accept IPv6")
    require("runAsUser" not in text, "a pod names its user although userId is `assigned`")


def check_identities(cluster: Cluster) -> None:
    """Covers what would fail only on AKS, whose pods need a label to get their identity."""
    client_id = r"serviceAccount.annotations.azure\.workload\.identity/client-id=1"
    azure = r"config.archive\.url=az://bank/kuorum,config.archive\.credentials="
    for values, expected in (
        (f"serviceAccount.create=true,{client_id}", 2),
        (f"serviceAccount.name=existing,{azure}web.identity", 2),
        (f"{azure}instance", 0),
        # No archive needs this identity, so the values are accepted without a service account.
        (GOOGLE_IDENTITY, 0),
        (r"config.archive\.url=s3://kuorum,config.archive\.credentials=web.identity", 0),
    ):
        text = run(*cluster.helm(), "template", "kuorum", CHART, f"--set={values}")
        labelled = text.count('azure.workload.identity/use: "true"')
        require(labelled == expected, f"with {values}, {labelled} roles ask for an Azure identity")


def check_outside_services(cluster: Cluster) -> None:
    def render(*values: str) -> list[str]:
        host = "--set-literal=external.host=kafka-{id}.example.com"
        command = [*cluster.helm(), "template", "kuorum", str(CHART), f"--set={BALANCED}", host]
        manifests = run(*command, "--show-only=templates/services.yaml", *values).split("---\n")
        return [manifest for manifest in manifests if "type: LoadBalancer" in manifest]

    plain = render()
    require(len(plain) == 3, "each broker, and nothing else, should have a load balancer")
    require("externalTrafficPolicy" not in "".join(plain), "a policy is set by default")
    *brokers, bootstrap = render(
        f"--set={BOOTSTRAP},external.externalTrafficPolicy=Local",
        "--set-literal=external.annotations.name=kafka-{id}",
        "--set=external.annotations.size=small,external.bootstrap.annotations.size=large",
    )
    for service in (*brokers, bootstrap):
        require("externalTrafficPolicy: Local" in service, f"no policy in\n{service}")
    require(all('"size":"small"' in broker for broker in brokers), "wrong brokers' annotations")
    require('{"name":"kafka-bootstrap","size":"large"}' in bootstrap, f"annotations:\n{bootstrap}")
    require("publishNotReadyAddresses" not in bootstrap, "clients could start at a stopped broker")


def load(programs: Path) -> str:
    """Builds an image, gives it to CHART_LOAD, and returns its name."""
    command = os.environ.get("CHART_LOAD", "")
    require(command, "set CHART_LOAD, or name images that the cluster has (docs/kubernetes.md)")
    require(shutil.which("buildah"), "install buildah first")
    # With a new name, the cluster cannot run the image of an earlier check.
    name = f"localhost/kuorum-check-{secrets.token_hex(3)}"
    with tempfile.TemporaryDirectory() as store:
        config, archive = Path(store, "storage.conf"), Path(store, "image.tar")
        config.write_text(
            f'[storage]\ndriver = "vfs"\ngraphroot = "{store}/root"\nrunroot = "{store}/run"\n'
        )
        env = ["env", f"CONTAINERS_STORAGE_CONF={config}", "BUILDAH_ISOLATION=chroot"]
        script = CHECKOUT / "deploy/package/image.sh"
        run(*env, "BUILDER=buildah", f"IMAGE={name}", script, programs, seconds=1800)
        run(*env, "buildah", "push", name, f"docker-archive:{archive}:{name}:latest")
        run("sh", "-c", f'{command} "$0"', archive)
    return f"{name}:latest"


def check(programs: Path) -> None:
    parts = {part.__name__: part for part in (smallest, defaults, faults, secured, upgrade)}
    chosen = os.environ.get("PARTS", "").split() or list(parts)
    require(set(chosen) <= set(parts), f"PARTS may name {', '.join(parts)}")
    for tool in ("helm", "kubectl", "openssl"):
        require(shutil.which(tool), f"install {tool} first")
    cluster = Cluster.from_environment()
    # These could point Helm or `kuorum` at another cluster.
    for name in [name for name in os.environ if name.startswith(("HELM_KUBE", "KUORUM_"))]:
        del os.environ[name]
    os.environ.update(KUORUM_PROFILE_FILE=os.devnull)

    run(*cluster.helm(), "lint", "--strict", CHART)
    check_manifests(cluster)
    check_identities(cluster)
    check_outside_services(cluster)
    version = run(programs / "kuorum", "--version").split()[1]
    chart = (CHART / "Chart.yaml").read_text()
    require(f"appVersion: {version}\n" in chart, f"set appVersion in Chart.yaml to {version}")
    print(run(*cluster.kubectl(), "version"), end="")
    if "upgrade" in chosen:
        # Unusable programs must fail the check now, not after all the other parts.
        previous_image()
    image = os.environ.get("CHART_IMAGE") or load(programs)
    for name in chosen:
        start, work = time.monotonic(), Path(tempfile.mkdtemp(prefix=f"kuorum-chart-{name}-"))
        release = Release(cluster, image, programs, work)
        with release.in_new_namespace():
            parts[name](release)
        shutil.rmtree(work)
        print(f"{name}: passed in {time.monotonic() - start:.0f} s")


if __name__ == "__main__":
    try:
        check(Path(sys.argv[1]).resolve())
    except Failure as failure:
        sys.exit(f"chart: {failure}")
