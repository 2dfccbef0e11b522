# shellcheck shell=sh
# Runs a command as the member's service would run: with its user, its variables and its view of the files.

# The settings of the unit that decide those. The others could start commands or other units.
COPIED='(Pass|Unset)?Environment(File)?|(Dynamic)?User|Group|SupplementaryGroups|[A-Za-z]*Capabilit[A-Za-z]*|(Load|Set|Import)Credential(Encrypted)?'
COPIED="$COPIED|(Working|State|Logs|Cache|Runtime)Directory(Mode)?|Protect(System|Home)|PrivateTmp|TemporaryFileSystem|[A-Za-z]*Paths|Limit[A-Z]+"

# Sets OWNER and GROUP. UNIT gets the settings of the unit and its drop-ins, one on each line; it is empty unless systemd runs the service.
read_service() {
    UNIT='' OWNER=althing
    if [ -d /run/systemd/system ] && [ "$(systemctl show --value -p LoadState althing)" = loaded ]; then
        UNIT=$(systemctl cat althing)
        UNIT=$(printf '%s\n' "$UNIT" | assignments ' ')
        OWNER=$(setting User)
        OWNER=${OWNER:-root}
    fi
    uid=$(id -u "$OWNER" 2>/dev/null) || fail "there is no user $OWNER: install the package"
    GROUP=$(setting Group)
    [ -n "$GROUP" ] || GROUP=$(id -g "$OWNER")
    [ -n "$UNIT" ] || return 0
    # A member that cannot start is forked again and again. Until it runs the program, that process is root's, and has one of systemd's names.
    running=$(sed -En '/^Name:\s*(\(|systemd|[0-9]+$)/q; s/^Uid:\s*([0-9]*).*/\1/p' "/proc/$(systemctl show --value -p MainPID althing)/status" 2>/dev/null || :)
    [ "${running:-$uid}" = "$uid" ] || fail "the member does not run as $OWNER yet, and would lose its files to that user: stop it first"
}

# assignments JOINT: prints the NAME=VALUE lines of its input. JOINT takes the place of a backslash and the line break after it.
assignments() {
    sed -E 's/\r$//; /^\s*[#;]/d' | sed -E -e :more -e '/\\$/ { N; s/\\\n/'"$1"'/; b more' -e '}' |
        sed -En 's/\s+$//; s/^\s*([A-Za-z_][A-Za-z0-9_]*)\s*=\s*/\1=/p'
}

setting() { printf '%s\n' "$UNIT" | sed -n "s/^$1=//p" | tail -n 1; }

# check_command FILE: the unit's own program and flags, unless a wrapper hides them.
check_command() {
    own=$(setting ExecStart | sed -En "s#^((/\S*)?althing serve)( .*)/etc/althing\.yaml#\1 --check\3$1#p")
    printf '%s\n' "${own:-althing serve --check --config-file $1}"
}

# Copies its input, with the paths of the staged files in place of their final ones.
with_staged_paths() {
    sed -E "$(sed -En '\#^althing/[A-Za-z0-9_./-]+$# { s/\./[.]/g; s#.*#s,([-=:" ])/etc/(&)([" ]|$),\\1'"$STAGE"'/new/\\2\\3,g#p }' "$STAGE/staged")"
}

# as_service COMMAND: passes on only its errors and its success.
as_service() { if [ -n "$UNIT" ]; then in_unit "$1"; else in_shell "$1"; fi; }

# systemd-run would need D-Bus, and would not expand specifiers such as %d.
in_unit() (
    name=althing-check-$(cat /proc/sys/kernel/random/uuid)
    trap 'rm -f "/run/systemd/system/$name.service" "/run/$name.log"' EXIT
    install -m 600 /dev/null "/run/$name.log" || exit
    {
        printf '%s\n' '[Unit]' CollectMode=inactive-or-failed '[Service]' Type=oneshot TimeoutStartSec=50 RuntimeDirectoryPreserve=yes
        printf '%s\n' "ExecStart=$1" StandardOutput=null "StandardError=file:/run/$name.log"
        printf '%s\n' "$UNIT" | sed -En "/^($COPIED)=/p"
    } | with_staged_paths >"/run/systemd/system/$name.service" || exit
    status=0
    said=$(systemctl start "$name" 2>&1) || status=$?
    [ $status = 0 ] || [ -s "/run/$name.log" ] || fail "systemd cannot run a command with the service's settings: $said"
    cat "/run/$name.log" >&2
    exit $status
)

# The variables travel on standard input, so no list of processes shows a secret.
in_shell() {
    # As systemd does for the unit's StateDirectory.
    mkdir -p /var/lib/althing
    chown "$OWNER:$GROUP" /var/lib/althing
    # shellcheck disable=SC2016
    { [ ! -e default/althing ] || assignments '' <default/althing; } | sed -E "s/^(\w+=)([\"'])(.*)\2$/\1\3/" | with_staged_paths |
        runuser -u "$OWNER" -- env -i PATH="$PATH" sh -ec 'cd /var/lib/althing; while IFS= read -r it || [ -n "$it" ]; do export "$it"; done; exec $0' "$1" >/dev/null
}
