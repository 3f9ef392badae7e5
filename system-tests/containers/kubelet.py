"""Stands in for the scheduler, the kubelet, a volume provisioner and the cluster's DNS."""

import base64
import json
import os
import re
import urllib.error
import urllib.request
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from harness import Workspace, require
from runtime import Container, Runtime, Spec

Object = dict[str, Any]
DOMAIN = "test.svc.cluster.local"


def fetch(url: str, method: str = "GET", body: Object | None = None) -> tuple[int, bytes]:
    """Returns the status and the body. The status is 0 if there is no response."""
    kind = "merge-patch+json" if method == "PATCH" else "json"
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(
        url, data, {"Content-Type": f"application/{kind}"}, method=method
    )
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
            request, timeout=3
        ) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()
    except OSError:
        return 0, b""


class Kubelet:
    def __init__(self, workspace: Workspace, runtime: Runtime, api: str) -> None:
        self.api = f"{api}/api/v1/namespaces/test"
        self.running: dict[str, Container] = {}
        self.ready: set[str] = set()
        self._workspace = workspace
        self._runtime = runtime
        self._failed_probes: Counter[str] = Counter()

    def sync(self) -> None:
        """Starts, probes and stops containers. Fails if one crashes or fails its liveness probe."""
        for pod in self._list("pods"):
            name = pod["metadata"]["name"]
            if "deletionTimestamp" in pod["metadata"]:
                self.ready.discard(name)
                if container := self.running.pop(name, None):
                    code = self._runtime.stop(container, "TERM")
                    require(code == 0, f"{name} exited with {code} after SIGTERM")
                now = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
                fetch(f"{self.api}/pods/{name}", "DELETE", now)
            elif name in self.running:
                self._observe(name, pod)
            elif pod["status"]["phase"] == "Pending":
                self._start(name, pod)
        records = []
        for service in self._list("endpoints"):
            domain = f"{service['metadata']['name']}.{DOMAIN}"
            for subset in service.get("subsets", []):
                for address in subset.get("addresses", []):
                    records.append((address["ip"], domain))
                    if "hostname" in address:
                        records.append((address["ip"], f"{address['hostname']}.{domain}"))
        self._runtime.publish(records)

    def claim(self, name: str) -> Path | None:
        """Returns the directory of a claim, unless the claim is missing or being deleted."""
        status, body = fetch(f"{self.api}/persistentvolumeclaims/{name}")
        if status != 200 or "deletionTimestamp" in (metadata := json.loads(body)["metadata"]):
            return None
        directory = self._workspace.data / str(metadata["uid"])
        (directory / "lost+found").mkdir(mode=0o700, parents=True, exist_ok=True)
        return directory

    def _list(self, kind: str) -> list[Object]:
        status, body = fetch(f"{self.api}/{kind}")
        return list(json.loads(body)["items"]) if status == 200 else []

    def _start(self, name: str, pod: Object) -> None:
        (container,) = pod["spec"]["containers"]
        security = pod["spec"]["securityContext"]
        require(container["image"] == self._runtime.tag, f"{name} needs {container['image']}")
        environment: dict[str, str] = {}

        def expand(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda match: environment[match[1]], text)

        for entry in container.get("envFrom", []):
            status, body = fetch(f"{self.api}/configmaps/{entry['configMapRef']['name']}")
            require(status == 200 or entry["configMapRef"]["optional"], f"{name} lacks {entry}")
            environment.update(json.loads(body).get("data", {}))
        for entry in container["env"]:
            if source := entry.get("valueFrom"):
                value = pod["metadata"][source["fieldRef"]["fieldPath"].removeprefix("metadata.")]
            else:
                value = expand(entry["value"])
            environment[entry["name"]] = value
        memory = container["resources"]["limits"]["memory"]
        spec = Spec(
            name,
            list(map(expand, container["args"])),
            environment,
            int(memory[:-2]) << {"Mi": 20, "Gi": 30}[memory[-2:]],
            container["securityContext"]["readOnlyRootFilesystem"],
            user={"uid": security["runAsUser"], "gid": security["runAsGroup"]},
        )
        volumes = {volume["name"]: volume for volume in pod["spec"]["volumes"]}
        for mount in container["volumeMounts"]:
            volume = volumes[mount["name"]]
            if "secret" in volume:
                directory = self._secret(volume["secret"], security["fsGroup"])
            elif claim := self.claim(volume["persistentVolumeClaim"]["claimName"]):
                directory = claim
            else:
                return
            os.chown(directory, 0, security["fsGroup"])
            directory.chmod(0o2775)
            spec.mounts.append((directory, mount["mountPath"], mount.get("readOnly", False)))
        binding = {"metadata": {"name": name}, "target": {"name": "host"}}
        if fetch(f"{self.api}/pods/{name}/binding", "POST", binding)[0] == 201:
            self.running[name] = self._runtime.start(spec)

    def _secret(self, source: Object, group: int) -> Path:
        secret = json.loads(fetch(f"{self.api}/secrets/{source['secretName']}")[1])
        directory = self._workspace.data / str(secret["metadata"]["uid"])
        if not directory.exists():
            (directory / "..data").mkdir(parents=True)
            for name, content in secret["data"].items():
                file = directory / "..data" / name
                file.write_bytes(base64.b64decode(content))
                file.chmod(source["defaultMode"])
                os.chown(file, 0, group)
                (directory / name).symlink_to(f"..data/{name}")
        return directory

    def _observe(self, name: str, pod: Object) -> None:
        container, (spec,) = self.running[name], pod["spec"]["containers"]
        status: Object = {"podIP": container.address, "podIPs": [{"ip": container.address}]}

        def passes(probe: str) -> bool:
            get = spec[probe]["httpGet"]
            (port,) = (it["containerPort"] for it in spec["ports"] if it["name"] == get["port"])
            return fetch(f"http://{container.address}:{port}{get['path']}")[0] == 200

        if pod["spec"]["restartPolicy"] == "Never":
            status["phase"] = "Running"
            if not container.process.running():
                container.process.require_success()
                self._runtime.stop(self.running.pop(name), "KILL")
                status["phase"] = "Succeeded"
        else:
            container.process.require_running()
            failed = 0 if passes("livenessProbe") else self._failed_probes[container.id] + 1
            self._failed_probes[container.id] = failed
            require(failed < 50, f"{name} fails its liveness probe")
            is_ready = passes("readinessProbe")
            if pod["status"]["phase"] == "Running" and is_ready == (name in self.ready):
                return
            (self.ready.add if is_ready else self.ready.discard)(name)
            now = datetime.now(UTC).strftime("%FT%TZ")
            condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
            status.update(phase="Running", conditions=[condition])
        code, body = fetch(f"{self.api}/pods/{name}/status", "PATCH", {"status": status})
        require(code == 200, f"cannot report the status of {name}: {body!r}")
