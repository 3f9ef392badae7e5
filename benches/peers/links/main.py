"""Compares Skiff with etcd on slow links and disks, or under overload. Needs root."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path

import chart
from figures import TABLE_HEADER, Results, table_line
from lab import Programs, System
from rows import CHECKED_OVERLOAD_ROWS, CHECKED_ROWS, LINK_ROWS, OVERLOAD_ROWS, ROWS
from trial import Trial, TrialError

SOURCES = Path(__file__).resolve().parent
RELEASE_BUILD = SOURCES.parents[2] / "target/release"
BENCHMARK_BUILD = SOURCES.parent / "target/release"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="run", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=ROWS, metavar="ROW", help=", ".join(ROWS))
    parser.add_argument("--rounds", type=int, default=1, help="trials for each row and system")
    parser.add_argument("--check", action="store_true", help="run only Skiff, on the rows of CI")
    parser.add_argument("--overload", action="store_true", help="run the suite of overload instead")
    parser.add_argument("--chart", type=Path, help="write the rows `overload-link-*` to this SVG")
    parser.add_argument("--skiff", type=Path, default=RELEASE_BUILD / "skiff")
    parser.add_argument("--sharded-kv", type=Path, default=RELEASE_BUILD / "examples/sharded_kv")
    parser.add_argument("--group-host", type=Path, default=BENCHMARK_BUILD / "group-host")
    parser.add_argument("--etcd", type=Path, default=shutil.which("etcd") or "etcd")
    args = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("the namespaces need root")
    if not args.skiff.is_file():
        parser.error(f"{args.skiff} does not exist; build it, or set --skiff")
    if args.rounds < 1:
        parser.error("--rounds must be at least 1")
    return args


def compile_program(name: str, directory: Path) -> Path:
    program = directory / name
    flags = ["-O2", "-Wall", "-Wextra", "-Werror"]
    subprocess.run(["cc", *flags, "-o", program, SOURCES / f"{name}.c", "-lm"], check=True)
    return program


def run_row(
    row: str, systems: list[System], rounds: int, programs: Programs, root: Path
) -> tuple[Results, list[str]]:
    """Prints the row's lines of the table, and returns its figures and its failures."""
    failures: list[str] = []
    results: Results = {system: defaultdict(list) for system in System}
    for number in range(1, rounds + 1):
        # The order alternates, so that it favours neither system.
        for system in systems if number % 2 else reversed(systems):
            name = f"{row}.{system}.{number}"
            started_at = time.monotonic()
            try:
                figures = Trial(row, system, programs, root / name).run()
            except TrialError as error:
                failures.append(f"{name}: {error}")
                continue
            seconds = time.monotonic() - started_at
            print(
                f"{name}: {seconds:.0f} s, load average {os.getloadavg()[0]:.1f}", file=sys.stderr
            )
            for figure in figures:
                results[system][figure.name].append(figure)
                if system is System.SKIFF and figure.is_out_of_bounds():
                    failures.append(f"{name}: {figure.name}: {figure.value:g} is out of bounds")
    for name, figures in results[System.SKIFF].items():
        print(table_line(row, figures, results[System.ETCD][name]), flush=True)
    return results, failures


def main() -> None:
    args = parse_arguments()
    root = Path(tempfile.mkdtemp(prefix="skiff-links-"))
    programs = Programs(
        skiff=args.skiff.resolve(),
        sharded_kv=args.sharded_kv.resolve(),
        group_host=args.group_host.resolve(),
        etcd=args.etcd.resolve(),
        link=compile_program("link", root),
        disk=compile_program("disk", root),
    )
    print(TABLE_HEADER, flush=True)
    failures: list[str] = []
    results: dict[str, Results] = {}
    checked_rows = CHECKED_OVERLOAD_ROWS if args.overload else CHECKED_ROWS
    all_rows = OVERLOAD_ROWS if args.overload else LINK_ROWS
    for row in args.only or (checked_rows if args.check else all_rows):
        systems = [System.SKIFF] if args.check else list(ROWS[row].systems)
        results[row], row_failures = run_row(row, systems, args.rounds, programs, root)
        failures += row_failures
    if args.chart:
        args.chart.write_text(chart.draw(results))
    if failures:
        sys.exit("\n".join(["", *failures, f"the logs are in {root}"]))
    shutil.rmtree(root)


if __name__ == "__main__":
    main()
