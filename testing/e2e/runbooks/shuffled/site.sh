# shellcheck shell=bash
# shellcheck disable=SC2029,SC1091
# The machines, with OpenSSH and Debian's /etc/hosts, and the administrator's habits. /root/expected has what the checks look for.

MEMBERS=(n1 n2 n3)
EXPECTED=/root/expected

as_administrator() {
    set -e
    shopt -s nullglob
    trap 'echo "failed in ${FUNCNAME[0]:-}: $BASH_COMMAND" >&2' ERR
    PATH=$SCENE/shuffled:$PATH
    mkdir -p /root/cluster /root/copies $EXPECTED/{cas,logins,ports}
    cd /root/cluster
    [ ! -e admin.env ] || . ./admin.env
}

fault() {
    echo "wrong: $*" >&2
    exit 1
}

# Runs a command at a machine's console, which is cheaper than a login.
console() { "$SCENE/bin/ssh" "$@"; }

prepare_openssh() {
    mkdir /root/.ssh
    ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
    ssh-keygen -q -t ed25519 -N '' -f "$SCENE/host_key"
    cp /root/.ssh/id_ed25519.pub "$SCENE/authorized_keys"
    echo "n? $(cat "$SCENE/host_key.pub")" >/root/.ssh/known_hosts
    printf '%s\n' 'BatchMode yes' 'KexAlgorithms curve25519-sha256' >/root/.ssh/config
    ln -s /usr/bin/scp "$SCENE/shuffled/scp"
    cat >"$SCENE/sshd_config" <<END
HostKey $SCENE/host_key
AuthorizedKeysFile $SCENE/authorized_keys
StrictModes no
Subsystem sftp internal-sftp
SetEnv SCENE=$SCENE PATH=$SCENE/bin:/usr/local/bin:/usr/sbin:/usr/bin
END
}

boot() {
    console "$1" "rm /etc/hosts && sed 's/.* $1\$/127.0.1.1 $1/' $SCENE/hosts >/etc/hosts && mkdir /run/sshd"
    PATH=$SCENE/bin:$PATH unit "$1" sshd "/usr/sbin/sshd -D -e -f $SCENE/sshd_config"
    # The machine may have had another hardware address.
    for dir in "$SCENE"/machines/*; do console "${dir##*/}" ip neighbour flush all; done
    eventually ssh "$1" true
}

set_up() {
    prepare_openssh
    for m in "${MEMBERS[@]}"; do boot "$m"; done
    althing init n1=n1@a n2=n2@b n3=n3@c --services redis,memcached,zookeeper,gossip --set peer-cert-allowed-cn=n1,n2,n3
    deploy "${MEMBERS[@]}"
    for m in "${MEMBERS[@]}"; do ssh "$m" systemctl enable --quiet --now --no-block althing; done
    for m in "${MEMBERS[@]}"; do eventually curl -sf "$m:2381/readyz"; done
    . ./admin.env
    althing user add app --no-password
    althing user grant-role app root
    althing token create app clients >$EXPECTED/token
    cp ca.pem $EXPECTED
    echo 0 >$EXPECTED/round
}

# Sets `m` to any member.
choose_member() { m=${MEMBERS[RANDOM % ${#MEMBERS[@]}]}; }

# Every second deployment is first killed at one of its calls of ssh, of which it makes at least three for each member.
deploy() {
    local ways=(cut hang-up unheard)
    if ((RANDOM % 2)); then
        echo "$((3 * $# - 1 - RANDOM % (2 * $#))) ${ways[RANDOM % 3]}" >"$SCENE/interruption"
        ./deploy "$@" || echo 'the deployment was interrupted'
        rm -f "$SCENE/interruption"
        # A machine finishes the script that it has received.
        for dir in "$SCENE"/machines/n*; do ssh "${dir##*/}" flock /etc true; done
    fi
    ./deploy "$@" >/root/said 2>&1 || fault "$(cat /root/said)"
    shows_no_secret
}

shows_no_secret() {
    if grep -hv '^-----' ./*.key n*/althing/*.key root.password root.hash | grep '.\{20\}' | grep -qFf - /root/said; then
        fault 'a secret was printed'
    fi
}

installed_files() {
    for dir in "$SCENE"/machines/n*; do console "${dir##*/}" 'find /etc/althing* -type f -exec sha256sum {} + | sort'; done
}

# refused REASON COMMAND...: the command fails for that reason, and leaves every machine's files as they were.
refused() {
    local before status=0
    before=$(installed_files)
    "${@:2}" >/root/said 2>&1 || status=$?
    cat /root/said
    [ "$(installed_files)" = "$before" ] || fault "${*:2} changed a machine, and exited with $status"
    [ $status != 0 ] || fault "${*:2} was not refused"
    grep -qE "$1" /root/said || fault "${*:2} does not say: $1"
    shows_no_secret
}

keep_copy() { cp -a /root/cluster "/root/copies/$1"; }

# Goes on in a copy of a directory, which is thrown away.
enter_copy_of() {
    local copy
    copy=$(mktemp -d -p /root)
    cp -a "$1/." "$copy"
    cd "$copy" || exit
}
