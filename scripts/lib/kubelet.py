"""Stands in for the scheduler, the kubelet and the name server: runs the pods of an API server as processes.

Each pod gets a network namespace with a new address on a bridge, and a root folder with its volumes and this machine's /usr.
Its containers run as the pod's user. A container that ends is not restarted, and images, resources and affinities are ignored.
"""

import base64
import contextlib
import itertools
import os
import re
import shlex
import shutil
import subprocess
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

from lib.kubernetes import NAMESPACE, ControlPlane, Json, run

HOSTS_BYTES = 8192


class Pod:
    def __init__(self, kubelet: "Kubelet", pod: Json, number: int) -> None:
        self.api, self.folder, self.binary = kubelet.api, kubelet.folder, kubelet.binary
        self.name: str = pod["metadata"]["name"]
        self.spec: Json = pod["spec"]
        self.namespace, self.address, self.root = f"pod{number}", f"10.77.0.{number}", self.folder / f"pod{number}"
        self.waiting: list[Json] = [*self.spec.get("initContainers", []), *self.spec["containers"]]
        self.reported: Json = {}
        self.is_stopping = False
        self.api.call("POST", f"pods/{self.name}/binding", {"metadata": {"name": self.name}, "target": {"name": "local"}})
        run("ip", "netns", "add", self.namespace)
        run("ip", "link", "add", self.namespace, "master", "pods", "up", "type", "veth", "peer", "eth0", "netns", self.namespace)
        run("ip", "-n", self.namespace, "-batch", "-", text=f"link set lo up\nlink set eth0 up\naddress add {self.address}/24 dev eth0\n")
        self.volumes = {volume["name"]: self.make_volume(volume) for volume in self.spec["volumes"]}
        self.start_next()

    def make_volume(self, volume: Json) -> Path:
        group = self.spec["securityContext"]["fsGroup"]
        if claim := volume.get("persistentVolumeClaim"):
            # A claim that is deleted and made again has another uid, and so starts empty.
            folder = self.folder / str(self.api.call("GET", f"persistentvolumeclaims/{claim['claimName']}")["metadata"]["uid"])
            (folder / "lost+found").mkdir(parents=True, exist_ok=True)
            os.chown(folder, 0, group)
            folder.chmod(0o2775)
            return folder
        folder = self.folder / f"{self.namespace}-{volume['name']}"
        if "emptyDir" in volume:
            folder.mkdir()
            folder.chmod(0o777)
            return folder
        source = volume.get("secret") or volume["configMap"]
        if "secret" in volume:
            files = {key: base64.b64decode(data) for key, data in self.api.call("GET", f"secrets/{source['secretName']}")["data"].items()}
        else:
            files = {key: data.encode() for key, data in self.api.call("GET", f"configmaps/{source['name']}")["data"].items()}
        # As in Kubernetes, each file is a link into a hidden folder, and belongs to root and the pod's group.
        (folder / "..data").mkdir(parents=True)
        for key, data in files.items():
            (folder / key).symlink_to(f"..data/{key}")
            (folder / key).write_bytes(data)
            os.chown(folder / key, 0, group)
            (folder / key).chmod(source["defaultMode"])
        return folder

    def variable(self, source: Json) -> str:
        if secret := source.get("secretKeyRef"):
            return base64.b64decode(self.api.call("GET", f"secrets/{secret['name']}")["data"][secret["key"]]).decode()
        return {"metadata.name": self.name}[source["fieldRef"]["fieldPath"]]

    def start_next(self) -> None:
        self.container = self.waiting.pop(0)
        variables = {one["name"]: self.variable(one["valueFrom"]) for one in self.container["env"]}
        words = [*self.container.get("command", ["ringfort"]), *self.container.get("args", [])]
        words = [re.sub(r"\$\((\w+)\)", lambda match: variables.get(match[1], match[0]), word) for word in words]
        mounts = {path: Path(path) for path in ["/usr", "/bin", "/lib", "/lib64", "/proc", "/dev", "/etc/hosts", "/etc/nsswitch.conf"]}
        mounts |= {mount["mountPath"]: self.volumes[mount["name"]] for mount in self.container["volumeMounts"]}
        script = []
        for path, source in (mounts | {"/image/ringfort": self.binary}).items():
            target = self.root / path.lstrip("/")
            if source.exists():
                (target if source.is_dir() else target.parent).mkdir(parents=True, exist_ok=True)
                target.touch()
                script.append(shlex.join(["mount", "--rbind", str(source), str(target)]))
        user = "--userspec={runAsUser}:{runAsGroup}".format_map(self.spec["securityContext"])
        script.append("exec " + shlex.join(["chroot", user, str(self.root), *words]))
        command = [str(shutil.which("ip")), "netns", "exec", self.namespace, "sh", "-ec", "\n".join(script)]
        with open(self.folder / f"{self.name}.log", "ab") as log:
            environment = variables | {"PATH": "/image:/usr/sbin:/usr/bin:/bin"}
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)

    def passes(self, probe: str) -> bool:
        if probe not in self.container:
            return True
        request = self.container[probe]["httpGet"]
        [port] = [port["containerPort"] for port in self.container["ports"] if port["name"] == request["port"]]
        try:
            urllib.request.urlopen(f"http://{self.address}:{port}{request['path']}", timeout=2).close()
        except OSError:
            return False
        return True

    def step(self, is_deleted: bool) -> None:
        code = self.process.poll()
        if is_deleted and code is None and not self.is_stopping:
            self.process.terminate()
            self.is_stopping = True
        if code == 0 and self.waiting:
            self.start_next()
            return
        phase = "Running" if code is None else "Succeeded" if code == 0 else "Failed"
        is_ready = code is None and not is_deleted and self.passes("readinessProbe")
        status = {"phase": phase, "podIP": self.address, "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        if status != self.reported:
            self.api.call("PATCH", f"pods/{self.name}/status", {"status": status})
            self.reported = status
        if is_deleted and code is not None:
            self.api.call("DELETE", f"pods/{self.name}", {"gracePeriodSeconds": 0})


class Kubelet(threading.Thread):
    """Needs root, and network and mount namespaces of its own: it makes a bridge, and mounts over /run and /etc/hosts."""

    def __init__(self, api: ControlPlane, binary: Path) -> None:
        super().__init__(daemon=True)
        self.api, self.folder, self.binary = api, api.folder, binary
        # By uid.
        self.pods: dict[str, Pod] = {}
        self.numbers, self.is_done = itertools.count(2), False
        run("ip", "-batch", "-", text="link add pods up type bridge\naddress add 10.77.0.1/24 dev pods\n")
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        for name, text in ("hosts", ""), ("nsswitch.conf", "hosts: files\n"):
            (self.folder / name).write_text(text)
            run("mount", "--bind", self.folder / name, f"/etc/{name}")
        self.write_hosts()

    def run(self) -> None:
        while not self.is_done:
            listed = {pod["metadata"]["uid"]: pod for pod in self.api.objects("pods").values()}
            self.pods = {uid: pod for uid, pod in self.pods.items() if uid in listed}
            for uid, pod in listed.items():
                # A pod may be gone by now, or its claim may not be there yet.
                with contextlib.suppress(urllib.error.HTTPError):
                    if uid in self.pods:
                        self.pods[uid].step("deletionTimestamp" in pod["metadata"])
                    else:
                        self.pods = self.pods | {uid: Pod(self, pod, next(self.numbers))}
            self.write_hosts()
            time.sleep(0.3)

    def finish(self) -> None:
        self.is_done = True
        self.join()

    def write_hosts(self) -> None:
        """Gives each pod of a headless Service its name. One write of a fixed length never shows a reader half a file."""
        named = [pod for pod in self.pods.values() if "subdomain" in pod.spec]
        lines = [f"{pod.address} {pod.name}.{pod.spec['subdomain']}.{NAMESPACE}.svc.cluster.local\n" for pod in named]
        with open(self.folder / "hosts", "r+b", buffering=0) as file:
            file.write("".join(["127.0.0.1 localhost\n", *lines]).ljust(HOSTS_BYTES, "\n").encode())

    def running(self, container: str) -> list[Pod]:
        """The pods in which a container of this name runs, ordered by name."""
        pods = [pod for pod in self.pods.values() if pod.container["name"] == container and pod.process.poll() is None]
        return sorted(pods, key=lambda pod: pod.name)
