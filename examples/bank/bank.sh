#!/usr/bin/env bash
# Moves money from PostgreSQL to MariaDB, and keeps a receipt in Althing: all of it, or none.
#
# Needs Debian's postgresql and mariadb-server, and althing on PATH (or in $ALTHING). Everything runs on loopback in a
# scratch directory, which is removed at the end.
set -euo pipefail

althing=${ALTHING:-althing}
read -r client_port peer_port postgres_port mariadb_port <<<"${PORTS:-23790 23800 25432 23306}"
export ALTHING_ENDPOINTS=127.0.0.1:$client_port

scratch=$(mktemp -d)
servers=()
stop() {
    kill -INT "${servers[@]:0:2}" 2>/dev/null || true
    kill "${servers[@]:2}" 2>/dev/null || true
    wait
    rm -rf "$scratch"
}
trap stop EXIT

# Neither database should run as root.
unprivileged=(env --chdir "$scratch")
if [ "$(id -u)" = 0 ]; then
    chown 65534 "$scratch"
    unprivileged+=(setpriv --reuid 65534 --regid 65534 --clear-groups)
fi

postgres_sql() { psql --no-psqlrc -qAt "postgres://postgres@127.0.0.1:$postgres_port/postgres" -c "$1"; }
mariadb_sql() { mariadb --no-defaults -uroot -h127.0.0.1 -P"$mariadb_port" -e "$1"; }

wait_for() {
    for _ in $(seq 300); do
        "$@" >/dev/null 2>&1 && return
        sleep 0.2
    done
    tail "$scratch"/*.log
    "$@"
}

start_servers() {
    local bin
    bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -1)
    "${unprivileged[@]}" "$bin/initdb" --no-sync --auth trust -U postgres -D postgres >"$scratch/postgres.log"
    "${unprivileged[@]}" "$bin/postgres" -D postgres -h 127.0.0.1 -p "$postgres_port" -k '' \
        --max_prepared_transactions=100 &>>"$scratch/postgres.log" &
    servers+=($!)

    "$althing" serve --data-dir "$scratch/althing" --allow-outbound 127.0.0.1 \
        --listen-client-urls "http://$ALTHING_ENDPOINTS" --advertise-client-urls "http://$ALTHING_ENDPOINTS" \
        --listen-peer-urls "http://127.0.0.1:$peer_port" --initial-advertise-peer-urls "http://127.0.0.1:$peer_port" \
        &>"$scratch/althing.log" &
    servers+=($!)

    "${unprivileged[@]}" mariadb-install-db --no-defaults --datadir="$scratch/mariadb" \
        --auth-root-authentication-method=normal &>"$scratch/mariadb.log"
    "${unprivileged[@]}" /usr/sbin/mariadbd --no-defaults --datadir="$scratch/mariadb" --socket="$scratch/socket" \
        --bind-address=127.0.0.1 --port="$mariadb_port" &>>"$scratch/mariadb.log" &
    servers+=($!)

    wait_for postgres_sql 'SELECT 1'
    wait_for mariadb_sql 'SELECT 1'
    wait_for "$althing" status
}

# The id makes it safe to repeat, and --rows 1 aborts everything if the money is not there.
transfer() {
    local id=$1 amount=$2
    # shellcheck disable=SC2016  # $1 is PostgreSQL's placeholder.
    "$althing" tx run --id "$id" \
        --sql 'checking: UPDATE account SET balance = balance - $1 WHERE balance >= $1' --param "$amount" --rows 1 \
        --sql 'savings: UPDATE account SET balance = balance + ?' --param "$amount" --rows 1 \
        --put "receipts/$id=$amount"
}

echo '# Starting PostgreSQL, MariaDB and Althing'
start_servers
postgres_sql 'CREATE TABLE account (balance int); INSERT INTO account VALUES (100)'
mariadb_sql 'CREATE DATABASE bank; CREATE TABLE bank.account (balance int); INSERT INTO bank.account VALUES (0)'
"$althing" resource add checking "postgres://postgres@127.0.0.1:$postgres_port/postgres"
"$althing" resource add savings "mariadb://root@127.0.0.1:$mariadb_port/bank"

echo -e '\n# Moving 40 of 100'
transfer rent 40

echo -e '\n# The same request again gets the same answer, and moves nothing'
transfer rent 40

echo -e '\n# 500 is too much'
if transfer yacht 500; then exit 1; fi

echo -e '\n# What happened to the first'
"$althing" tx show rent

echo -e '\n# The balances, and the one receipt'
"$althing" tx run --sql 'checking: SELECT balance AS checking FROM account' \
    --sql 'savings: SELECT balance AS savings FROM account' --get receipts/rent --get receipts/yacht
