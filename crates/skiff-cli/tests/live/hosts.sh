# Hosts in network and mount namespaces, and stand-ins for the commands that docs/deployment.md uses
# to reach them. Every shell of the deployment test reads this file. $LAB is its working directory.
set -eu

# The workstation is 10.7.0.1, on a bridge to the hosts.
create_network() {
    ip link set lo up
    ip link add lab type bridge
    ip address add 10.7.0.1/24 dev lab
    ip link set lab up
    echo "127.0.0.1 localhost" >"$LAB/hosts"
    local number=1 host
    for host in "$@"; do
        echo "10.7.0.$((++number)) $host.example.com" >>"$LAB/hosts"
    done
    mount --bind "$LAB/hosts" /etc/hosts
    for host in "$@"; do create_host "$host"; done
    mkdir "$LAB/bin"
    ln -s "$SKIFF" "$LAB/bin/skiff"
    ln -s "$REPOSITORY/deploy" "$LAB/deploy"
}

address_of() {
    awk -v name="$1.example.com" '$2 == name { print $1 }' "$LAB/hosts"
}

# A host has its own /etc, /var/lib and /usr/local/bin.
create_host() {
    local root=$LAB/$1
    mkdir -p "$root"/{home,var/lib,usr/local/bin}
    cp -a /etc "$root/etc"
    mkdir -p "$root/etc/systemd/system"
    unshare --net --mount sh -c 'for dir in etc var/lib usr/local/bin; do mount --bind "$0/$dir" "/$dir"; done
        echo $$ >"$0/pid"; exec sleep infinity' "$root" >/dev/null 2>&1 &
    timeout 20 sh -c 'until [ -s "$0/pid" ]; do sleep 0.01; done' "$root"
    ip link add "to-$1" master lab up type veth peer name eth0 netns "$(<"$root/pid")"
    ssh "$1" "ip link set lo up; ip address add $(address_of "$1")/24 dev eth0; ip link set eth0 up"
}

ssh() {
    [[ $1 != -t ]] || shift
    local root=$LAB/${1%%.*}
    nsenter --target "$(<"$root/pid")" --net --mount --wd="$root/home" \
        env -u SKIFF_TLS -u SKIFF_NODES HOME="$root/home" bash -c "${*:2}"
}

scp() {
    local target=${*: -1}
    cp -L "${@:1:$#-1}" "$LAB/${target%%.*}/home/${target#*:}"
}

sudo() {
    if [[ $1 == -u ]]; then
        (cd / && setpriv --reuid "$2" --regid "$2" --clear-groups "${@:3}")
    else
        "$@"
    fi
}

# Starts the installed unit's command as the unit's user, or stops it.
systemctl() {
    local unit=/etc/systemd/system/skiff.service
    [[ $* != "stop skiff" ]] || stop_node TERM
    [[ $* == "enable --now skiff" || $* == "start skiff" ]] || return 0
    sudo -u "$(sed -n 's/^User=//p' $unit)" $(sed -n 's/^ExecStart=//p' $unit) >>~/journal 2>&1 </dev/null &
}

# Sends a signal to the node of this host, if one runs, and waits until it has ended.
stop_node() {
    local pid
    pid=$(tr -cd 0-9 </var/lib/skiff/LOCK)
    kill "-$1" "$pid" 2>/dev/null || return 0
    timeout 20 flock /var/lib/skiff/LOCK true
}

# Changes a DNS record on the workstation and on every host. The files are edited in place.
set_address() {
    local file lines
    for file in "$LAB/hosts" "$LAB"/*/etc/hosts; do
        lines=$(sed "s/.* $1.example.com/$2 $1.example.com/" "$file")
        echo "$lines" >"$file"
    done
}

journalctl() {
    timeout 30 sh -c 'until grep -qs "listens on" ~/journal; do sleep 0.05; done' || true
    cat ~/journal
}

# Adds or deletes routes that drop all packets between the first host and the others.
blackhole() {
    local other
    for other in "${@:3}"; do
        ssh "$2" ip route "$1" blackhole "$(address_of "$other")"
        ssh "$other" ip route "$1" blackhole "$(address_of "$2")"
    done
}
