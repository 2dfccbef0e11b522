#!/bin/bash
# Becomes the first process of a machine made of namespaces, which machine.py has created.
#
# machine.sh DIR [VISIBLE_PATH]... -- INIT...
#
# The machine's root is a copy of the host's whose changes stay in memory. /scratch is on the host's disk. The kernel's settings are
# read-only, but for those of the machine's own network.
set -euo pipefail
[[ $$ == 1 ]] || { echo "only machine.py may run this" >&2; exit 1; }
dir=$1 root=$1/memory/root
shift

mkdir "$dir/memory" "$dir/scratch"
mount -t tmpfs memory "$dir/memory"
mkdir "$root" "$dir/memory/upper" "$dir/memory/work"
mount -t overlay -o "lowerdir=/,upperdir=$dir/memory/upper,workdir=$dir/memory/work" overlay "$root"
mount -t tmpfs -o mode=755 run "$root/run"
mount -t tmpfs tmp "$root/tmp"
mount --mkdir --bind "$dir/scratch" "$root/scratch"
while [[ $1 != -- ]]; do
    mount --mkdir --rbind --read-only "$1" "$root$1"
    shift
done
shift

mount -t tmpfs -o mode=755 dev "$root/dev"
cp --archive /dev/{null,zero,full,random,urandom,tty,fd,stdin,stdout,stderr} "$root/dev"
mount --mkdir -t tmpfs shm "$root/dev/shm"
mount --mkdir -t devpts -o newinstance,ptmxmode=666 pts "$root/dev/pts"
ln -s pts/ptmx "$root/dev/ptmx"

mount -t proc proc "$root/proc"
mount --bind --read-only "$root/proc/sys" "$root/proc/sys"
mount --bind /proc/sys/net "$root/proc/sys/net"
mount -t sysfs --read-only sys "$root/sys"
# In a cgroup namespace, each hierarchy is mounted from the machine's own group down.
mount -t tmpfs -o mode=755 cgroups "$root/sys/fs/cgroup"
grep -E '^\S+ /sys/fs/cgroup(/\S+)? cgroup2? ' /proc/self/mounts | while read -r _ path type options _; do
    [[ $type == cgroup ]] || options=rw
    mount --mkdir -t "$type" -o "$options" cgroup "$root$path"
done
if [[ -e $root/sys/fs/cgroup/cgroup.controllers ]]; then
    # A group of version 2 can pass controllers on only while it has no process of its own.
    mkdir "$root/sys/fs/cgroup/init.scope"
    echo 1 >"$root/sys/fs/cgroup/init.scope/cgroup.procs"
    sed 's/[a-z_]\+/+&/g' "$root/sys/fs/cgroup/cgroup.controllers" >"$root/sys/fs/cgroup/cgroup.subtree_control"
fi

cd "$root"
mkdir host
pivot_root . host
umount --lazy /host
mount --make-rshared /

# As on a new installation with nothing enabled.
rm -rf /etc/systemd/system/* /lib/systemd/system/*.wants /lib/systemd/system-generators /etc/resolv.conf /etc/hosts
hostname machine
echo 127.0.0.1 localhost machine >/etc/hosts
echo nameserver 127.0.0.1 >/etc/resolv.conf
ip link set lo up
touch /run/althing-test-machine /scratch/booted
exec setpriv --bounding-set -sys_time,-sys_module,-sys_boot "$@"
