# shellcheck shell=sh
# What `althing deploy` does on a member's machine. It sends these functions, those of service.sh, and the calls to make. Paths are below /etc.
set -eu
umask 022
PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin
STAGE=/etc/althing.stage
cd /etc

fail() {
    echo "$*" >&2
    exit 1
}

# Answers are marked, because a login script may print too.
answer() { printf '\nalthing-answer:%s\n' "$1"; }

show_file() {
    contents=-
    [ ! -e "$1" ] || contents=$(base64 -w0 "$1")
    answer "$contents"
}

show_state() {
    command -v systemctl >/dev/null || fail "systemctl is not installed"
    answer "$(systemctl is-active althing || :)"
}

has_digest() {
    if [ -e "$1" ]; then [ "$(sha256sum <"$1")" = "$2  -" ]; else [ "$2" = - ]; fi
}

begin() {
    exec 9</etc
    flock -w 60 9 || fail "another deployment is at work"
    read_service
    # The whole script has arrived, so it runs to its end even if the connection breaks.
    trap '' HUP INT TERM PIPE
    rm -rf $STAGE
    trap finish EXIT
    install -d -m 750 -g "$GROUP" $STAGE
    : >$STAGE/staged
    : >$STAGE/undo
}

expect() { has_digest "$1" "$2" || fail "/etc/$1 has changed since it was read"; }

# stage PATH MODE BASE64
stage() {
    mkdir -p "$(dirname "$STAGE/new/$1")" "$(dirname "$STAGE/old/$1")"
    printf %s "$3" | base64 -d >"$STAGE/new/$1"
    chmod "$2" "$STAGE/new/$1"
    if [ "$1" != althing.yaml ]; then
        chown "$OWNER" "$STAGE/new/$1"
    elif [ -e "$1" ]; then
        chown --reference="$1" "$STAGE/new/$1"
        chmod --reference="$1" "$STAGE/new/$1"
    fi
    [ ! -e "$1" ] || cp -a "$1" "$STAGE/old/$1"
    printf '%s\n' "$1" >>$STAGE/staged
}

warn_unless_private() {
    [ -z "$(find -H "$1" -perm /006)" ] || echo "warning: /etc/$1 on $(uname -n) is open to all users: run chmod 600 on it" >&2
}

# check BASE64: checks a configuration that names the staged files, as the service would read it.
check() {
    printf %s "$1" | base64 -d >$STAGE/check.yaml
    [ ! -d althing ] || chown -R "$OWNER" althing
    as_service "$(check_command $STAGE/check.yaml)"
    as_installed=/etc/althing.yaml
    [ ! -e $STAGE/new/althing.yaml ] || as_installed=$STAGE/new/althing.yaml
    as_service "cat $as_installed" 2>/dev/null || fail "the user $OWNER cannot read /etc/althing.yaml: change its owner or mode"
}

# Every file is on the disk beside its target before the first is renamed, so that a full disk changes nothing.
swap() {
    [ -d althing ] || install -d -m 700 -o "$OWNER" althing
    while IFS= read -r path; do
        mkdir -p "$(dirname "$path")"
        cp -aT --remove-destination "$STAGE/new/$path" "$path.staged"
        sync "$path.staged"
    done <$STAGE/staged
    cp $STAGE/staged $STAGE/undo
    while IFS= read -r path; do mv -fT "$path.staged" "$path"; done <$STAGE/staged
    while IFS= read -r path; do
        cmp "$STAGE/new/$path" "$path" >&2
        sync "$(dirname "$path")"
    done <$STAGE/staged
    : >$STAGE/undo
}

# Undoes a swap that did not reach its end, and removes the staged files.
finish() {
    set +e
    while IFS= read -r path; do
        if [ -e "$path.staged" ]; then
            continue
        elif [ -e "$STAGE/old/$path" ] || [ -L "$STAGE/old/$path" ]; then
            mv -fT "$STAGE/old/$path" "$path"
        else
            rm -f "$path"
        fi
    done <$STAGE/undo
    while IFS= read -r path; do rm -f "$path.staged"; done <$STAGE/staged
    rm -rf $STAGE
}

# restart SECONDS
restart() {
    status=0
    timeout "$1" systemctl restart althing || status=$?
    [ $status != 124 ] || fail "the member is not ready after $1 s"
    return $status
}
