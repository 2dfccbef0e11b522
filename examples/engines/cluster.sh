# What both examples share: a scratch directory with a cluster of three, and ways to start, await and kill processes.
# shellcheck shell=bash
set -euo pipefail

# need PROGRAM HOW-TO-INSTALL
need() { command -v "$1" >/dev/null || { echo "this example needs $1: $2" >&2; exit 2; }; }

need curl "install your system's package"
althing=${ALTHING:-$(command -v althing || echo "$(dirname "$0")/../../target/debug/althing")}
need "$althing" 'run cargo build, or set ALTHING to the binary'
althing=$(realpath "$(command -v "$althing")")
scratch=$(mktemp -d)
cd "$scratch"

# Ends this script's processes. The logs stay after a failure.
finish() {
    local status=$? pid
    for pid in $(jobs -pr); do
        if [ "$pid" = "${cluster:-}" ]; then kill "$pid"; else kill -9 "$pid"; fi 2>/dev/null || true
    done
    wait 2>/dev/null
    rm -f ${leftovers[@]+"${leftovers[@]}"}
    if [ "$status" = 0 ]; then rm -rf "$scratch"; else echo "failed; the logs are in $scratch" >&2; fi
}
leftovers=()
trap finish EXIT
trap 'exit 130' INT TERM

# start NAME COMMAND...: runs it in the background, with the log NAME.log. Its process id is then in $!.
start() { "${@:2}" >>"$1.log" 2>&1 & }

crash() { { kill -9 "$1" && wait "$1"; } 2>/dev/null || true; }

# await WHAT COMMAND...: repeats the command until it succeeds, for up to five minutes.
await() {
    local deadline=$((SECONDS + 300))
    until "${@:2}" >attempt.log 2>&1; do
        kill -0 "$cluster" 2>/dev/null || { cat althing.log >&2; exit 1; }
        [ "$SECONDS" -lt "$deadline" ] || { echo "gave up waiting until $1: $(cat attempt.log)" >&2; exit 1; }
        sleep 1
    done
}

http() { curl --silent --show-error --fail --noproxy '*' --max-time 60 "$@"; }

# start_cluster PORT [FLAG...]: also exports ALTHING_ENDPOINTS.
start_cluster() {
    start althing "$althing" dev --base-port "$@"
    cluster=$!
    await "the cluster serves" grep ALTHING_ENDPOINTS= althing.log
    ALTHING_ENDPOINTS=$(sed -n 's/.*ALTHING_ENDPOINTS=//p' althing.log)
    export ALTHING_ENDPOINTS
    echo "Three members of Althing are running."
}

# kill_leader KEYSPACE: `althing dev` starts the member again a little later.
kill_leader() {
    await "$1 has a leader" "$althing" dev --find-leader "$1"
    kill -9 "$(sed -n 's/^pid=\([0-9]*\).*/\1/p' attempt.log)"
    echo "Killed Althing's leader."
}
