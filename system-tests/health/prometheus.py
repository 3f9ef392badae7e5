"""One Prometheus with the shipped rules, and the checks on the alerts of each of its jobs."""

import json
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

from harness import HOST, Workspace, http_get, require, verified, wait_for

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
PORT = 9090
# Seconds between scrapes, and between evaluations, as in the deployment guide.
INTERVAL = 5
# An alert must fire within its `for` and this many seconds after the fault.
ALLOWANCE = 30


@dataclass(frozen=True)
class Series:
    labels: dict[str, str]
    # The Unix time of the first sample.
    start: float


class Prometheus:
    def __init__(self, workspace: Workspace) -> None:
        self.targets = workspace.data / "targets"
        self.targets.mkdir()
        config = {
            "global": {"scrape_interval": f"{INTERVAL}s", "evaluation_interval": f"{INTERVAL}s"},
            "rule_files": [str(DEPLOY / "alerts.yml")],
            # Each file replaces the label `job` with its own.
            "scrape_configs": [
                {"job_name": "files", "file_sd_configs": [{"files": [f"{self.targets}/*.json"]}]}
            ],
        }
        (workspace.data / "prometheus.yml").write_text(json.dumps(config))
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=series"]
        listen = f"--web.listen-address={HOST}:{PORT}"
        self._process = workspace.spawn("prometheus", ["prometheus", listen, *flags])
        rules = [rule for group in self._get("rules")["groups"] for rule in group["rules"]]
        self.delays: dict[str, float] = {rule["name"]: rule["duration"] for rule in rules}

    def query(self, expression: str) -> list[Series]:
        found = []
        for series in self._get(f"query?query={quote(expression)}")["result"]:
            sample = series["values"][0] if "values" in series else series["value"]
            found.append(Series(series["metric"], start=sample[0]))
        return found

    def _get(self, path: str) -> Any:
        def respond() -> str | None:
            self._process.require_running()
            status, body = http_get(PORT, f"/api/v1/{path}")
            return body if status == 200 else None

        return json.loads(wait_for(f"Prometheus to answer {path}", respond))["data"]


class Job:
    """The targets and alerts of one situation. An alert that it does not name must never fire."""

    def __init__(self, prometheus: Prometheus, name: str) -> None:
        self.name = name
        self._label = f"skiff-{name}"
        self._prometheus = prometheus
        self._allowed: set[str] = set()

    def verified(self, message: str) -> None:
        verified(f"{self.name}: {message}")

    def query(self, template: str, **labels: str) -> list[Series]:
        """Evaluates an expression in which `{}` selects this job and `labels`."""
        matchers = [f'{name}="{value}"' for name, value in {"job": self._label, **labels}.items()]
        return self._prometheus.query(template.replace("{}", "{" + ",".join(matchers) + "}"))

    def scrape(self, targets: list[str]) -> None:
        """Replaces the targets, and waits until Prometheus has tried exactly these."""
        draft = self._prometheus.targets / self.name
        draft.write_text(json.dumps([{"targets": targets, "labels": {"job": self._label}}]))
        draft.rename(draft.with_suffix(".json"))
        wait_for(
            f"scrapes of {targets}",
            lambda: {series.labels["instance"] for series in self.query("up{}")} == set(targets),
            timeout=60,
        )

    def allow(self, *alerts: str) -> None:
        """Accepts alerts that are true, but that the situation may be too short to raise."""
        self._allowed.update(alerts)

    def expect_pending(self, alert: str, **labels: str) -> None:
        self.allow(alert)
        wait_for(
            f"{alert} {labels} to be pending",
            lambda: self.query("ALERTS{}", alertname=alert, **labels),
            timeout=ALLOWANCE,
        )

    def expect(self, alert: str, fault_time: float, **labels: str) -> None:
        """Requires that the alert fires in time, and is still firing."""
        self.expect_pending(alert, **labels)
        delay = self._prometheus.delays[alert]
        labels.update(alertname=alert, alertstate="firing")
        timeout = max(fault_time + delay + ALLOWANCE - time.time(), 0) + 2 * INTERVAL
        wait_for(str(labels), lambda: self.query("ALERTS{}", **labels), timeout)
        # Prometheus's own record does not depend on when this thread gets to look.
        elapsed = min(series.start for series in self.query("ALERTS{}[1h]", **labels)) - fault_time
        message = f"{alert} fired after {elapsed:.0f} s, with a delay of {delay:.0f} s"
        require(0 <= elapsed <= delay + ALLOWANCE, message)
        self.verified(message)

    def _active(self) -> list[Series]:
        """Returns the alerts that are firing or pending."""
        # One write that waited for a CPU keeps this alert pending, but only for half of its delay.
        return self.query('ALERTS{} unless ALERTS{alertname="SkiffSlowDisk"}')

    def await_silence(self) -> None:
        """Waits until no alert is firing or pending."""
        # The rules must have seen the present state.
        time.sleep(2 * INTERVAL)
        deadline = time.monotonic() + ALLOWANCE
        while active := self._active():
            require(time.monotonic() < deadline, f"alerts are still active: {active}")
            time.sleep(1)

    def require_no_other_alerts(self) -> None:
        fired = self.query("ALERTS{}[1h]", alertstate="firing")
        others = [series for series in fired if series.labels["alertname"] not in self._allowed]
        require(not others, f"false alerts: {others}")
        self.verified("no false alert fired")
