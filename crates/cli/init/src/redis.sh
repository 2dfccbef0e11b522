# shellcheck shell=sh
# Runs redis-cli at the first member that answers. `redis -p PORT` reaches the port of another keyspace there.
redis() (
    export REDISCLI_AUTH="$ALTHING_PASSWORD"
    # A machine that is off refuses no connection, and redis-cli would wait for minutes. macOS has no `timeout`.
    briefly() { if command -v timeout >/dev/null; then timeout 3 "$@"; else "$@"; fi; }
    # shellcheck disable=SC2043 # `althing init` fills in the list
    for member in MEMBERS; do
        host=${member%/*} port=${member##*/}
        briefly redis-cli -h "$host" -p "$port" --tls --cacert "$ETCDCTL_CACERT" --user root ping </dev/null 2>/dev/null | grep -q PONG && break
    done
    redis-cli -h "$host" -p "$port" --tls --cacert "$ETCDCTL_CACERT" --user root "$@"
)
