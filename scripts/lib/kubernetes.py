"""A real Kubernetes control plane on loopback: etcd, the API server, and the controllers that make pods and claims."""

import json
import secrets
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

Json = dict[str, Any]
NAMESPACE = "apps"
SERVER = "https://127.0.0.1:6443"
WAIT_SECONDS = 90
CONTROLLERS = "statefulset,deployment,replicaset,job,garbagecollector,disruption,serviceaccount,pvc-protection"


def run(*command: str | Path, text: str | None = None) -> str:
    """The output of a command that must succeed. `text` is its input."""
    done = subprocess.run(command, input=text, check=False, capture_output=True, text=True, timeout=2 * WAIT_SECONDS)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}")
    return done.stdout


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline, last = time.monotonic() + WAIT_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (OSError, RuntimeError) as error:
            last = f": {error}"
        time.sleep(0.3)
    raise RuntimeError(f"waited in vain until {what}{last}")


class ControlPlane:
    """Uses fixed ports, so it needs a network namespace of its own. Its processes end with their PID namespace."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.token, self.kubeconfig = folder, secrets.token_hex(16), folder / "kubeconfig"
        key, self.certificate = folder / "server.key", folder / "server.crt"
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=kubernetes",
            "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", self.certificate)
        self.tls = ssl.create_default_context(cafile=self.certificate)
        (folder / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        self.write_kubeconfig()
        self.start("etcd", f"--data-dir={folder}/etcd", "--listen-client-urls=http://127.0.0.1:2379",
                   "--advertise-client-urls=http://127.0.0.1:2379", "--listen-peer-urls=http://127.0.0.1:2380")
        self.start(
            "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24", f"--token-auth-file={folder}/tokens.csv",
            f"--tls-cert-file={self.certificate}", f"--tls-private-key-file={key}", f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}", f"--service-account-issuer={SERVER}",
        )
        wait_until("the API server is ready", lambda: self.request("GET", "/readyz"))
        self.start("kube-controller-manager", f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0",
                   f"--controllers={CONTROLLERS}")
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.request("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        wait_until("the controllers run", lambda: self.call("GET", "serviceaccounts/default"))

    def write_kubeconfig(self) -> None:
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "local", "cluster": {"server": SERVER, "certificate-authority": str(self.certificate)}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "local", "context": {"cluster": "local", "user": "admin", "namespace": NAMESPACE}}],
            "current-context": "local",
        }))

    def start(self, *command: str) -> None:
        with open(self.folder / f"{command[0]}.log", "wb") as log:
            subprocess.Popen(command, stdout=log, stderr=log)

    def request(self, method: str, path: str, body: Json | None = None) -> bytes:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        request = urllib.request.Request(SERVER + path, json.dumps(body).encode() if body else None, headers, method=method)
        with urllib.request.urlopen(request, timeout=30, context=self.tls) as response:
            return bytes(response.read())

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        """A request about an object of the core API in the namespace, such as `pods/NAME`."""
        return dict(json.loads(self.request(method, f"/api/v1/namespaces/{NAMESPACE}/{path}", body)))

    def objects(self, kind: str) -> dict[str, Json]:
        """The objects of a kind, by name."""
        return {item["metadata"]["name"]: item for item in self.call("GET", kind)["items"]}
