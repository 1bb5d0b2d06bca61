#!/usr/bin/env -S python3 -B
"""Checks the metrics and diagnostic pages of the control plane, with a real Prometheus.

The three programs run under their Kubernetes names, and are scraped over HTTPS with the token of a ServiceAccount.
With --kubernetes, the same checks run on Kubernetes' own programs, which shows that the expectations are right.
"""

import base64
import hashlib
import json
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, chdir, closing, suppress
from functools import partial
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from urllib.parse import urlencode

from check import CACHE, ENGRAM, free_addresses, start

IS_KUBERNETES = "--kubernetes" in sys.argv
BINARY = Path(ENGRAM).resolve()
QUERIES = Path(__file__).resolve().with_name("control_plane.txt")
API, MANAGER, SCHEDULER = PROGRAMS = "kube-apiserver", "kube-controller-manager", "kube-scheduler"
DEFAULT = "/api/v1/namespaces/default"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
MERGE = {"Content-Type": "application/merge-patch+json"}


def wait_for(condition: Callable[[], bool], deadline: float | None = None) -> bool:
    deadline = deadline or time.monotonic() + 180
    while True:
        with suppress(OSError, HTTPException, ValueError):
            if condition():
                return True
        if time.monotonic() > deadline:
            return False
        time.sleep(0.2)


class ControlPlane:
    """The programs under test. Their files are in the working directory."""

    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        names = [*PROGRAMS, "store", "peer", "text", "protobuf"]
        self.addresses = dict(zip(names, free_addresses(len(names)), strict=True))
        self.results: list[bool] = []
        issue = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3"
        extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        for line in (
            f"{issue} -subj /CN=ca -keyout ca.key -out ca.crt",
            f"{issue} -subj /CN=admin/O=system:masters -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key {extensions}",
        ):
            subprocess.run(line.split(), check=True, capture_output=True)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.load_verify_locations("ca.crt")
        Path("tokens").write_text("admin,admin,0,system:masters\n")
        Path("kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "clusters": [{"name": "a", "cluster": {"server": f"https://{self.addresses[API]}", "certificate-authority": "ca.crt"}}],
            "users": [{"name": "a", "user": {"client-certificate": "tls.crt", "client-key": "tls.key"}}],
        }))
        for name in ("etcd", *PROGRAMS):
            Path(name).symlink_to(CACHE / "peers/bin" / name if IS_KUBERNETES else BINARY)

    def start_store(self) -> subprocess.Popen[bytes]:
        url, peer = (f"http://{self.addresses[name]}" for name in ("store", "peer"))
        return start(self.stack, ["./etcd"], {
            "listen-client-urls": url, "advertise-client-urls": url,
            "listen-peer-urls": peer, "initial-advertise-peer-urls": peer, "initial-cluster": f"default={peer}",
        })

    def start_program(self, name: str) -> subprocess.Popen[bytes]:
        flags = {f"{prefix}kubeconfig": "kubeconfig" for prefix in ("", "authentication-", "authorization-")}
        flags |= {"leader-elect-lease-duration": "90s", "leader-elect-renew-deadline": "60s", "authentication-skip-lookup": "true"}
        if name == MANAGER:
            flags["controllers"] = "*,-node-lifecycle-controller"
        if name == API:
            flags = {
                "etcd-servers": f"http://{self.addresses['store']}", "cert-dir": "pki", "client-ca-file": "ca.crt",
                "token-auth-file": "tokens", "authorization-mode": "RBAC", "service-account-issuer": "https://cluster.example",
                "service-account-key-file": "tls.crt", "service-account-signing-key-file": "tls.key",
                "advertise-address": "127.0.0.1", "endpoint-reconciler-type": "none",
            }
        host, port = self.addresses[name].split(":")
        flags |= {"bind-address": host, "secure-port": port, "tls-cert-file": "tls.crt", "tls-private-key-file": "tls.key"}
        return start(self.stack, [f"./{name}"], flags)

    def send(self, line: str, body: object = None, headers: dict[str, str] | None = None, to: str = API) -> str:
        """Returns the status code, a space, and the body of the response."""
        method, path = line.split()
        headers = {"Authorization": "Bearer admin", "Content-Type": "application/json", **(headers or {})}
        with closing(HTTPSConnection(self.addresses[to], context=self.tls, timeout=60)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return f"{response.status} {response.read().decode()}"

    def create(self, path: str, name: str, **fields: object) -> str:
        response = self.send(f"POST {path}", {"metadata": {"name": name}, **fields})
        assert response.startswith("201"), response
        return response[4:]

    def wait_for_text(self, path: str, text: str, to: str = API) -> None:
        assert wait_for(lambda: text in self.send(f"GET {path}", to=to)), f"{to}{path} lacks {text}"

    def report(self, has_passed: bool, failure: str) -> None:
        self.results.append(has_passed)
        if not has_passed:
            print(f"FAILED: {failure}", flush=True)

    def expect(self, path: str, text: str, to: str = API, **headers: str) -> None:
        response = self.send(f"GET {path}", None, headers, to)
        self.report(text in response, f"{to}{path} lacks {text!r}: {response[:300]!r}")

    def start_prometheus(self) -> None:
        """Starts one Prometheus for each exposition format."""
        self.create(f"{DEFAULT}/serviceaccounts", "prometheus")
        self.create(
            "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", "prometheus",
            roleRef={"kind": "ClusterRole", "name": "system:monitoring"},
            subjects=[{"kind": "ServiceAccount", "name": "prometheus", "namespace": "default"}],
        )
        token = json.loads(self.create(f"{DEFAULT}/serviceaccounts/prometheus/token", "prometheus", spec={}))["status"]["token"]
        Path("prometheus.yml").write_text(json.dumps({"global": {"scrape_interval": "3s"}, "scrape_configs": [
            {
                "job_name": name + page, "metrics_path": f"/metrics{page}", "scheme": "https", "bearer_token": token,
                "tls_config": {"ca_file": "ca.crt"}, "static_configs": [{"targets": [self.addresses[name]]}],
            }
            for name in PROGRAMS for page in ("", "/slis")
        ]}))
        for name, flags in (("text", {}), ("protobuf", {"enable-feature": "native-histograms"})):
            own = {"storage.tsdb.path": name, "web.listen-address": self.addresses[name], "config.file": "prometheus.yml"}
            start(self.stack, [str(CACHE / "prometheus/usr/bin/prometheus")], flags | own)

    def has_data(self, query: str) -> bool:
        address = self.addresses["protobuf" if query.startswith("protobuf:") else "text"]
        with closing(HTTPConnection(address, timeout=30)) as connection:
            connection.request("GET", "/api/v1/query?" + urlencode({"query": query.removeprefix("protobuf:")}))
            return bool(json.load(connection.getresponse()).get("data", {}).get("result"))


def send_requests(plane: ControlPlane) -> None:
    """Uses each verb on PodTemplates, which no controller writes."""
    path, template = f"{DEFAULT}/podtemplates", {"spec": {"containers": [{"name": "c", "image": "i"}]}}
    for name in "abc":
        plane.create(path, name, template=template)
    plane.create(f"{path}?dryRun=All", "d", template=template)
    plane.send(f"PATCH {path}/a", {}, MERGE)
    applied = {"apiVersion": "v1", "kind": "PodTemplate"}
    plane.send(f"PATCH {path}/a?fieldManager=m", applied, {"Content-Type": "application/apply-patch+yaml"})
    for line in (f"GET {path}/a", f"GET {path}/d", f"GET {path}", f"DELETE {path}", "GET /api/v1/podtemplates"):
        plane.send(line)
    for line in ("GET /made-up", "GET /api/v1/made-up", f"GET {path}/a/made-up", "GET /readyz/made-up"):
        plane.send(line)
    # The body never arrives, so the request times out.
    with closing(HTTPSConnection(plane.addresses[API], context=plane.tls, timeout=60)) as connection:
        headers = {"Authorization": "Bearer admin", "Content-Type": "application/json", "Content-Length": "2"}
        connection.request("POST", f"{DEFAULT}/secrets?timeout=1s", headers=headers)
        with suppress(OSError):
            connection.sock.settimeout(5)
            connection.getresponse()


def call_slow_webhooks(plane: ControlPlane) -> None:
    """Creates a LimitRange, for which two webhooks time out at the same time, after two seconds."""
    silent = plane.stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    plane.create("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", "slow", webhooks=[{
        "name": f"{name}.slow.example", "clientConfig": {"url": f"https://127.0.0.1:{silent.getsockname()[1]}"},
        "timeoutSeconds": 2, "failurePolicy": "Ignore", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["limitranges"]}],
    } for name in "ab"])

    def is_called() -> bool:
        plane.create(f"{DEFAULT}/limitranges?dryRun=All", "a")
        return "a.slow.example" in plane.send("GET /metrics")

    assert wait_for(is_called)
    plane.create(f"{DEFAULT}/limitranges", "a")


def break_api_service(plane: ControlPlane) -> None:
    path, name = "/apis/apiregistration.k8s.io/v1/apiservices", "v1.broken.example"
    plane.create(path, name, spec={"group": "broken.example", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1})
    plane.wait_for_text(f"{path}/{name}", '"True"')
    plane.send(f"PATCH {path}/{name}", {"spec": {"service": {"namespace": "default", "name": "missing"}}}, MERGE)
    plane.wait_for_text("/apis/broken.example/v1/things", "503 service unavailable")


def schedule_pods(plane: ControlPlane) -> None:
    """Creates three pods that fit, one pod that does not fit, and two gated pods."""
    plane.create("/api/v1/nodes", "n", status={"capacity": {"pods": "10"}})
    plane.wait_for_text(f"{DEFAULT}/serviceaccounts/default", "200 ")
    spec = {"containers": [{"name": "c", "image": "i"}], "tolerations": [{"operator": "Exists"}]}
    template = {"metadata": {"labels": {"a": "b"}}, "spec": spec}
    deployment = {"replicas": 3, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    plane.create("/apis/apps/v1/namespaces/default/deployments", "web", spec=deployment)
    plane.create(f"{DEFAULT}/pods", "unfit", spec={**spec, "nodeSelector": {"a": "b"}})
    for name in ("gated-1", "gated-2", "deleted"):
        plane.create(f"{DEFAULT}/pods", name, spec={**spec, "schedulingGates": [{"name": "gate"}]})
    plane.send(f"DELETE {DEFAULT}/pods/deleted")


def hang_store(plane: ControlPlane, store: subprocess.Popen[bytes]) -> None:
    """Pauses the store for a read whose client gives up, and for a write that times out."""
    path = "/apis/storage.k8s.io/v1/storageclasses"
    store.send_signal(signal.SIGSTOP)
    with closing(HTTPSConnection(plane.addresses[API], context=plane.tls, timeout=60)) as reader:
        reader.request("GET", f"{path}/a", headers={"Authorization": "Bearer admin"})
        with suppress(OSError, HTTPException):
            plane.send(f"POST {path}?timeout=2s", {"metadata": {"name": "a"}, "provisioner": "a"})
    plane.wait_for_text("/readyz", "[-]etcd failed")
    store.send_signal(signal.SIGCONT)


def check_pages(plane: ControlPlane) -> None:
    structured = "application/json;g=config.k8s.io;v=v1beta1;as="
    for name in PROGRAMS:
        plane.expect("/statusz", f"200 \n{'apiserver' if name == API else name} statusz\n", name)
        plane.expect("/statusz", '"emulationVersion":"1.37"', name, Accept=structured + "Statusz")
        plane.expect("/flagz", '"tls-cert-file":"tls.crt"', name, Accept=structured + "Flagz")
        plane.expect("/flagz", "406 ", name, Accept="application/json")
        plane.expect("/healthz?verbose&exclude=x", 'cannot be excluded: no matches for "x"\nhealthz check passed', name)
        plane.expect("/healthz?verbose", "[+]log ok" if name == API else "[+]leaderElection ok", name)
        for path in ("/flagz", "/statusz", "/metrics/slis"):
            plane.expect(path, "403 ", name, Authorization="")
    for check in ("etcd-readiness", "shutdown", "informer-sync"):
        plane.expect(f"/readyz/{check}", "200 ok")
        plane.expect(f"/livez/{check}", "404 ")
    plane.expect("/livez?verbose", "[+]autoregister-completion ok\n")
    plane.expect("/livez?verbose&exclude=ping", "[+]ping excluded: ok\n")
    table = "application/json;g=meta.k8s.io;v=v1;as=Table"
    plane.expect("/api/v1/componentstatuses/etcd-0", '["etcd-0","Healthy","ok",""]', Accept=table)


def check_identity_lease(plane: ControlPlane, server: subprocess.Popen[bytes]) -> None:
    """A restarted server takes over its Lease, and deletes only the expired Leases of API servers."""
    digest = hashlib.sha256(b"".join(len(it).to_bytes(2) + it.encode() for it in (socket.gethostname(), API))).digest()
    name = "apiserver-" + base64.b32encode(digest[:16]).decode().lower().rstrip("=")
    plane.expect(f"{LEASES}/{name}", f'"holderIdentity":"{name}_')
    if not plane.results[-1]:
        return
    before = json.loads(plane.send(f"GET {LEASES}/{name}")[4:])
    labels, expired = before["metadata"]["labels"], {**before["spec"], "renewTime": "2020-01-01T00:00:00.000000Z"}
    for other, own_labels, spec in (("alive", labels, before["spec"]), ("bystander", {}, expired), ("expired", labels, expired)):
        plane.create(LEASES, other, metadata={"name": other, "labels": own_labels}, spec=spec)
    server.kill()
    server.wait()
    plane.start_program(API)
    plane.wait_for_text(f"{LEASES}/expired", "404 ")
    for other in ("alive", "bystander"):
        plane.expect(f"{LEASES}/{other}", "200 ")
    holder = before["spec"]["holderIdentity"]
    plane.report(wait_for(lambda: holder not in plane.send(f"GET {LEASES}/{name}")), "the Lease keeps its holder")


def check_all(plane: ControlPlane) -> None:
    server = plane.start_program(API)
    # kube-apiserver does not listen before it has reached its store.
    if not IS_KUBERNETES:
        plane.wait_for_text("/readyz", "500 ")
        for check in ("etcd-readiness", "autoregister-completion", "poststarthook/crd-informer-synced"):
            plane.expect("/readyz", f"[-]{check} failed: reason withheld\n")
    store = plane.start_store()
    plane.wait_for_text("/readyz", "200 ok")
    for name in (MANAGER, SCHEDULER):
        plane.start_program(name)
        plane.wait_for_text("/healthz", "200 ok", name)
    plane.start_prometheus()
    for step in (schedule_pods, send_requests, call_slow_webhooks, break_api_service, check_pages):
        step(plane)
    hang_store(plane, store)
    deadline = time.monotonic() + 90
    for query in QUERIES.read_text().replace("\n ", " ").splitlines():
        if query and not query.startswith("#"):
            plane.report(wait_for(partial(plane.has_data, query), deadline), query)
    check_identity_lease(plane, server)
    plane.wait_for_text("/readyz", "200 ok")
    store.kill()
    plane.wait_for_text("/readyz", "[-]etcd failed")
    plane.expect("/metrics/slis", 'kubernetes_healthcheck{name="etcd",type="readyz"} 0')
    plane.expect("/readyz?exclude=etcd&exclude=etcd-readiness", "200 ok")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch, chdir(scratch), ExitStack() as processes:
        control_plane = ControlPlane(processes)
        check_all(control_plane)
    passed, failed = (control_plane.results.count(it) for it in (True, False))
    print(f"suite control plane metrics: {passed} passed, {failed} failed")
    sys.exit(failed > 0)
