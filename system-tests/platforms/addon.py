"""Scenarios for the npm tarball."""

import re
import shutil
from collections.abc import Sequence

from harness import HOST, REPOSITORY, Command, Process, require, require_equal, verified, wait_for
from store import TIMEOUT
from systems import TOOLS, Setup, only_file

PACKAGE = REPOSITORY / "bindings/node"
PROGRAMS = TOOLS / "js-runtimes/node_modules/.bin"
CURRENT_NODE = TOOLS / "node-current/bin/node"
# An emulated leader misses the default timeouts, and then leaves its command's outcome unknown.
TIMERS = '{"heartbeatInterval":300,"minElectionTimeout":2000,"maxElectionTimeout":4000}'
INSTALLERS: dict[str, Command] = {
    "npm": [PROGRAMS / "npm", "install", "--offline", "--no-audit"],
    "pnpm": [PROGRAMS / "pnpm", "add", "--offline"],
    "bun": [PROGRAMS / "bun", "add"],
}
RUNTIMES: dict[str, Command] = {
    "node": [CURRENT_NODE],
    "bun": [PROGRAMS / "bun"],
    "deno": [PROGRAMS / "deno", "run", "--allow-ffi", "--allow-read", "--allow-sys", "--allow-env=TZ"],
}


def install(setup: Setup, installer: Command) -> None:
    data = setup.workspace.data
    shutil.rmtree(data / "node_modules", ignore_errors=True)
    for lock_file in data.glob("*lock*"):
        lock_file.unlink()
    (data / "package.json").write_text("{}")
    setup.workspace.run([*installer, only_file(setup.dist, "skiff-raft-*.tgz")])


def output(setup: Setup, name: str, runtime: Command, code: str) -> list[str]:
    """Runs a program. Its output goes to a file, because Node.js under Wine cannot use a pipe."""
    (setup.workspace.data / name).write_text(code)
    process = setup.workspace.spawn(name, [*runtime, name])
    process.require_success(TIMEOUT)
    return process.lines()


def first_example(setup: Setup, name: str, runtime: Command) -> None:
    code = (PACKAGE / "examples/readme.js").read_text()
    printed = output(setup, f"{name}.cjs", runtime, code)
    require_equal(printed, ["cluster agreed on this command"], "the first example")


def readme_examples(setup: Setup, name: str, runtime: Command) -> None:
    """Each self-contained example of the installed README prints what its comments say."""
    first_example(setup, name, runtime)
    readme = (setup.workspace.data / "node_modules/skiff-raft/README.md").read_text()
    blocks = re.findall(r"^```(?:js|ts)\n(.*?)^```", readme, re.DOTALL | re.MULTILINE)
    examples = [code for code in blocks if "require(" not in code and HOST not in code]
    require(len(examples) >= 5, f"the README has only {len(examples)} examples")
    for number, code in enumerate(examples):
        file = f"{name}-{number}.mjs"
        printed = output(setup, file, runtime, code)
        expected = re.findall(r"console\.log\(.*// (.*)", code)
        # Node.js prints the strings in an array with single quotes, and the others with double.
        require_equal([line.replace('"', "'") for line in printed], expected, file)


def durable_cluster(setup: Setup, runtimes: Sequence[Command]) -> None:
    """A cluster keeps its total when it is killed, and each directory goes to the next runtime."""
    workspace = setup.workspace
    shutil.copy(PACKAGE / "test/support/watch-counter.js", workspace.data / "counter.cjs")
    addresses = [f"{HOST}:{workspace.free_port()}" for _ in runtimes]

    def await_total(process: Process, total: int) -> None:
        def has_total() -> bool:
            return any(line.endswith(f" {total}") for line in process.live_lines())

        wait_for(f"{process.name} to read {total}", has_total, TIMEOUT)

    for turn in (1, 2):
        processes = []
        for member, address in enumerate(addresses):
            runtime = runtimes[(member + turn) % len(runtimes)]
            added = "21" if member == 0 else "0"
            args = ["counter.cjs", address, ",".join(addresses), f"data-{member}", added, TIMERS]
            processes.append(workspace.spawn(f"counter-{turn}-{member}", [*runtime, *args]))
        for process in processes:
            await_total(process, 21 * turn)
        for process in processes:
            process.kill()


def addon(setup: Setup) -> None:
    install(setup, ["npm", "install", "--offline", "--no-audit", "--ignore-scripts"])
    readme_examples(setup, "readme", setup.system.node())
    durable_cluster(setup, [setup.system.node()] * 3)


def runtimes(setup: Setup) -> None:
    """The current package managers install the tarball, and the current runtimes run it."""
    environment = setup.workspace.environment
    environment["PATH"] = f"{CURRENT_NODE.parent}:{environment['PATH']}"
    environment["NO_COLOR"] = "1"
    for name, installer in INSTALLERS.items():
        install(setup, installer)
        first_example(setup, f"installed-by-{name}", RUNTIMES["node"])
        verified(f"{name} installs the package")
    for name, runtime in RUNTIMES.items():
        readme_examples(setup, name, runtime)
        verified(f"{name} runs the examples")
    refusal = setup.workspace.attempt([PROGRAMS / "deno", "run", "--allow-read", "deno.cjs"]).stderr
    require("start Deno with --allow-ffi" in refusal, f"Deno gets no remedy: {refusal}")
    durable_cluster(setup, list(RUNTIMES.values()))
