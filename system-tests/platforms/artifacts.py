"""Scenarios for the artifacts that bring their own C library."""

import json
import shutil
from pathlib import Path

from harness import require, require_equal
from store import Store
from systems import Setup, System, only_file


def serve_from_root(setup: Setup, root: str, program: str) -> None:
    """Runs a node that sees only the directory `root`."""
    launcher = setup.workspace.data / f"{root}.sh"
    launcher.write_text(f'#!/bin/sh\nexec unshare --root {root} {program} "$@"\n')
    launcher.chmod(0o755)
    store = Store(setup, root, 1)
    store.start(0, System(setup.system.name, launcher, setup.system.example))
    store.write(3)
    store.verify()
    store.stop(0)


def static(setup: Setup) -> None:
    """The server for musl needs no other file, so it runs on Alpine as on any distribution."""
    root = setup.workspace.data / "empty"
    root.mkdir()
    shutil.copy(setup.system.server, root)
    serve_from_root(setup, "empty", "/skiff")


def blob(layout: Path, digest: str) -> Path:
    return layout / "blobs" / digest.replace(":", "/")


def images(setup: Setup) -> None:
    """Each OCI index has one image for this platform, with this platform's server."""
    architecture = "arm64" if "arm64" in setup.system.name else "amd64"
    for image in ("skiff", "skiff-etcd"):
        layout = setup.workspace.data / f"{image}-layout"
        shutil.unpack_archive(only_file(setup.dist, f"{image}-[0-9]*-linux.oci.tar"), layout)
        (index,) = json.loads((layout / "index.json").read_text())["manifests"]
        entries = json.loads(blob(layout, index["digest"]).read_text())["manifests"]
        own = [entry for entry in entries if entry["platform"]["architecture"] == architecture]
        require_equal([len(own)], [1], f"the images for {architecture}")
        root = setup.workspace.data / image
        root.mkdir()
        for layer in json.loads(blob(layout, own[0]["digest"]).read_text())["layers"]:
            file = blob(layout, layer["digest"])
            setup.workspace.run(["tar", "--no-same-owner", "-xf", file, "-C", root])
        is_same = (root / "usr/bin/skiff").read_bytes() == setup.system.server.read_bytes()
        require(is_same, f"{image} has another server than the package for {architecture}")
        serve_from_root(setup, image, "/usr/bin/skiff")
