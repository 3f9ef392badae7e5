#!/usr/bin/env bash
# Unpacks etcd from a Debian package into DIR without installing it, and prints the binary's path.
# Usage: fetch-etcd.sh DIR [SUITE]. Uses the Debian mirror and the keyring of this system.
set -euo pipefail
dir=$(realpath -m "${1:?usage: fetch-etcd.sh DIR [SUITE]}")
suite=${2:-sid}
mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --no-release-info --format '$(REPO_URI)' |
  grep -E '/debian/?$' | sed -n 1p)}
keyring=${DEBIAN_KEYRING:-/usr/share/keyrings/debian-archive-keyring.gpg}

mkdir -p "$dir"/apt/{lists/partial,cache}
cd "$dir/apt"
echo "deb [signed-by=$keyring] $mirror $suite main" >sources.list
options=(
  -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=-
  -o "Dir::State::Lists=$PWD/lists" -o "Dir::Cache=$PWD/cache" -o Acquire::Languages=none
)
apt-get "${options[@]}" --error-on=any update >&2
apt-get "${options[@]}" download etcd-server >&2
dpkg-deb -x etcd-server_*.deb "$dir"
cd "$dir"
rm -r apt
usr/bin/etcd --version >&2
echo "$dir/usr/bin/etcd"
