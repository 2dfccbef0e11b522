#!/usr/bin/env bash
# Where three members spend their processor time, kernel included: writes target/flame-*.svg.
#
#   bench/flamegraphs.sh target/dist/althing
#
# Needs the right to profile, perf, and Brendan Gregg's flamegraph.pl. On Debian: apt-get install linux-perf libdevel-nytprof-perl
set -euo pipefail

althing=$(realpath "${1:?which program? bench/flamegraphs.sh target/dist/althing}")
cd "$(dirname "$0")/.."
draw=$(command -v flamegraph.pl || echo /usr/share/perl5/Devel/NYTProf/flamegraph.pl)
if ! command -v perf >/dev/null || [ ! -f "$draw" ]; then
    echo "perf or flamegraph.pl is missing: apt-get install linux-perf libdevel-nytprof-perl" >&2
    exit 1
fi

work=$(mktemp -d target/flamegraphs.XXXXXX) # not below /tmp, where a sync may cost nothing
"$althing" dev --nodes 3 --base-port 5379 --data-dir "$work/data" >"$work/said" &
dev=$!
trap 'kill $dev || true; wait; rm -r "$work"' EXIT
until endpoints=$(grep -soP 'ALTHING_ENDPOINTS=\K\S+' "$work/said"); do
    kill -0 $dev
    sleep 0.1
done
load=("$althing" --endpoints "$endpoints" bench)
pairs=(--key-space 100000 --value-size 256)

# One line for each sample: its thread, then its calls from the outermost on.
fold() {
    awk 'BEGIN { RS = ""; FS = "\n" } {
        stack = $1; sub(/ +$/, "", stack)
        for (at = NF; at > 1; at--) {
            call = $at; sub(/^[ \t]*[0-9a-f]+ /, "", call); gsub(/;/, ",", call)
            if (call != "[unknown]") stack = stack ";" call
        }
        print stack, 1
    }'
}

profile() {
    local file=target/flame-$1.svg title=$2
    shift 2
    perf record --quiet --freq 499 --call-graph dwarf,32768 --pid "$(pgrep -d, -P $dev)" --output "$work/samples" -- \
        "${load[@]}" "$@" "${pairs[@]}" --duration 5 >/dev/null
    # Without its script, which a page that embeds the picture does not run.
    perf script --input "$work/samples" --no-inline --fields comm,ip,sym | fold |
        perl "$draw" --title "$title" --width 1600 --minwidth 4 --hash |
        sed -E '/<script/,/<\/script>/d; />(Search|Reset Zoom)</d; s/ on(load|click|mouseover|mouseout)="[^"]*"//g' >"$file"
    echo "$file"
}

"${load[@]}" put --clients 256 --conns 32 --sequential --total 100000 "${pairs[@]}" >/dev/null
profile put "Puts of 256 clients" put --clients 256 --conns 32
profile range "Linearizable ranges of 256 clients" range --clients 256 --conns 32
profile one-put "Puts of one client" put --clients 1 --conns 1
