# shellcheck shell=bash
# shellcheck disable=SC2317
# What must hold after every runbook. The clients have their own copy of ca.pem, and a token.

api() { curl -sSf -m 20 --cacert "$EXPECTED/ca.pem" -u "app:$(cat "$EXPECTED/token")" "https://$1:2379$2"; }

# Every member's files pass the check, and the members take turns to restart.
members_can_restart() {
    for m in "${MEMBERS[@]}"; do
        console "$m" 'cd / && runuser -u althing -- althing serve --check --config-file /etc/althing.yaml'
    done
    m=${MEMBERS[$(cat "$EXPECTED/round") % 3]}
    althing members can-stop "$m" --wait 1m
    console "$m" timeout 60 systemctl restart althing || fault "$m does not start"
}

# Each protocol writes one more key, and then finds all its keys on every member.
clients_find_their_data() {
    local round=$(($(cat "$EXPECTED/round") + 1))
    for m in "${MEMBERS[@]}"; do api "$m" /version; done
    /usr/bin/python3 "$SCENE/shuffled/clients.py" "$EXPECTED" $round "${MEMBERS[@]}"
    echo $round >"$EXPECTED/round"
}

ports_are_open() {
    for port in "$EXPECTED"/ports/*; do
        for m in "${MEMBERS[@]}"; do nc -z "$m" "${port##*/}" || fault "port ${port##*/} of $m is closed"; done
    done
}

revoked_stays_revoked() {
    # In TLS 1.2, the handshake itself says whether a certificate is accepted.
    admits() { openssl s_client -tls1_2 -connect "$m:2380" -cert "$1/n1/althing/peer.pem" -key "$1/n1/althing/peer.key" </dev/null &>/dev/null; }
    for m in "${MEMBERS[@]}"; do
        for old in "$EXPECTED"/cas/*; do ! admits "$old" || fault "$m trusts a CA that was dropped"; done
        admits . || fault "$m refuses the present peer certificate"
    done
    # Only the member that has just restarted is asked, because many wrong passwords make a member pause logins.
    m=${MEMBERS[($(cat "$EXPECTED/round") + 2) % 3]}
    for login in "$EXPECTED"/logins/*; do
        status=$(curl -s -o /dev/null -w '%{http_code}' --cacert "$EXPECTED/ca.pem" -u "$(cat "$login")" "https://$m:2379/v1/catalog/services")
        [[ $status == 40[13] ]] || fault "the old ${login##*/} gets the status $status"
    done
}

envoy_connects() {
    openssl s_client -tls1_2 -curves X25519:P-256 -CAfile "$EXPECTED/ca.pem" -verify_return_error -connect n1:2379 </dev/null &>/dev/null ||
        fault "a client with Envoy's default curves cannot connect"
}

admin_env_serves_etcdctl() { etcdctl --dial-timeout 20s --command-timeout 20s --cacert ca.pem user get root; }

gossip_is_whole() {
    alive() { api "$m" /althing/v1/gossip/members | jq -r '.members[] | select(.role == "member" and .state == "alive") | .address' | sort | xargs; }
    sees_all() { [ "$(alive)" = '10.0.0.1:8301 10.0.0.2:8301 10.0.0.3:8301' ]; }
    for m in "${MEMBERS[@]}"; do
        seen=$(alive)
        [[ $seen == 10.* && $seen != *127.* ]] || fault "$m gossips with: $seen"
        eventually sees_all || fault "$m gossips with: $(alive)"
    done
}
