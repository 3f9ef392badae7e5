# shellcheck shell=bash disable=SC2034
# The platforms of a release, named as in Node.js, and the places of their binaries. Source it from
# the root of the repository.

all_platforms=(linux-{x64,arm64}-{gnu,musl} win32-x64 darwin-{x64,arm64})

declare -A rust_targets=(
    ["linux-x64-gnu"]=x86_64-unknown-linux-gnu
    ["linux-arm64-gnu"]=aarch64-unknown-linux-gnu
    ["linux-x64-musl"]=x86_64-unknown-linux-musl
    ["linux-arm64-musl"]=aarch64-unknown-linux-musl
    # Unlike the MSVC target, this one links without Microsoft's SDK.
    ["win32-x64"]=x86_64-pc-windows-gnullvm
    ["darwin-x64"]=x86_64-apple-darwin
    ["darwin-arm64"]=aarch64-apple-darwin
)

# The platforms that have a server, with their part of the archive's name. The server for macOS
# would need Apple's SDK.
declare -A archive_names=(
    ["linux-x64-gnu"]=linux-x86_64
    ["linux-arm64-gnu"]=linux-aarch64
    ["linux-x64-musl"]=linux-x86_64-musl
    ["linux-arm64-musl"]=linux-aarch64-musl
    ["win32-x64"]=windows-x86_64
)

# The platforms that have a Debian package and an image. Debian and OCI use the same names.
declare -A debian_architectures=(["linux-x64-gnu"]=amd64 ["linux-arm64-gnu"]=arm64)

case $(uname -m) in
    aarch64) host_platform=linux-arm64-gnu ;;
    *) host_platform=linux-x64-gnu ;;
esac

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# Has one directory for each platform. release/compile fills it, and release/package reads it.
binaries=$target/binaries

check_platform() {
    [[ -n $1 && -v rust_targets[$1] ]] && return
    echo "unknown platform '$1'; choose from: ${all_platforms[*]}" >&2
    exit 2
}

# Prints the path of a binary: binary_path PLATFORM server | addon | example
binary_path() {
    local suffix=''
    [[ $1 != win32-* ]] || suffix=.exe
    case $2 in
        server) echo "$binaries/$1/skiff$suffix" ;;
        example) echo "$binaries/$1/sharded_kv$suffix" ;;
        addon) echo "$binaries/$1/skiff.node" ;;
    esac
}
