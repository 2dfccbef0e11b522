#!/bin/bash
# Runs a command as a container would: with its own network, a read-only root, and no privileges.
# The caller has put it into new network and mount namespaces, and has the bridge `pods` in its own.
#
# container.sh ROOT IP UID:GID FS_GROUP [ro|rw SOURCE TARGET]... -- COMMAND...
set -euo pipefail
root=$1 ip=$2 user=$3 fs_group=$4
shift 4

# A restarted container keeps its MAC address, so that its peers' ARP entries stay valid.
ip link add eth0 address "$(printf '02:00:00:00:00:%02x' "${ip##*.}")" type veth peer name "pod$$" netns "$PPID"
nsenter --target "$PPID" --net ip link set "pod$$" master pods up
ip address add "$ip/24" dev eth0
ip link set eth0 up
ip link set lo up

mounts=()
while [[ $1 != -- ]]; do
    if [[ -d $2 ]]; then mkdir -p "$root$3"; else mkdir -p "$(dirname "$root$3")" && touch "$root$3"; fi
    mounts+=("$1" "$2" "$3")
    shift 3
done
shift
mkdir -p "$root/proc"
mount --bind --read-only "$root" "$root"
mount --rbind /proc "$root/proc"
for ((i = 0; i < ${#mounts[@]}; i += 3)); do
    mount --bind --options "${mounts[i]}" "${mounts[i + 1]}" "$root${mounts[i + 2]}"
done

exec setpriv --no-new-privs chroot --userspec="$user" --groups="$fs_group" "$root" "$@"
