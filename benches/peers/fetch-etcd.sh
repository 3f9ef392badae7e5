#!/usr/bin/env bash
# Unpacks etcd from a Debian package into DIR without installing it, and prints the binary's path.
# Usage: fetch-etcd.sh DIR [SUITE]. .ci/debian-packages chooses the mirror.
set -euo pipefail
dir=$(realpath -m "${1:?usage: fetch-etcd.sh DIR [SUITE]}")
suite=${2:-sid}
"$(dirname "$0")/../../.ci/debian-packages" "$suite" "$dir" etcd-server >&2
"$dir/usr/bin/etcd" --version >&2
echo "$dir/usr/bin/etcd"
