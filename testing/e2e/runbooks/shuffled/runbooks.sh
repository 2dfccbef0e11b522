# shellcheck shell=bash
# shellcheck disable=SC2029,SC2154,SC2016,SC2317
# The manual's runbooks, in a form that can run in any order, and the mistakes that administrators make in them.

renew() {
    althing init --renew
    deploy "${MEMBERS[@]}"
    for m in "${MEMBERS[@]}"; do eventually presents "$m" "$m/althing/member.pem"; done
}

presents() { openssl s_client -connect "$1:2379" </dev/null 2>/dev/null | openssl x509 | cmp - "$2"; }

replace_cas() {
    cp -a . "$EXPECTED/cas/$(cat "$EXPECTED/round")"
    althing init --new-ca ca,peer-ca
    deploy "${MEMBERS[@]}"
    cp ca.pem "$EXPECTED"
    renew
    clients_find_their_data
    althing init --drop-old-ca ca,peer-ca
    deploy "${MEMBERS[@]}"
    cp ca.pem "$EXPECTED"
    rm old-ca.key old-peer-ca.key
    cmp ca.pem new-ca.pem || fault 'no file has the new CA alone, for keytool'
}

change_setting() {
    local quota=$((2 ** 31 + $(cat "$EXPECTED/round")))
    althing init --set quota-backend-bytes=$quota
    deploy --restart "${MEMBERS[@]}"
    for m in "${MEMBERS[@]}"; do curl -s "$m:2381/metrics" | grep "^etcd_server_quota_backend_bytes $quota"; done
}

# As in a move from Redis.
add_port() {
    local port=$((6400 + $(cat "$EXPECTED/round")))
    althing keyspace create jobs$port --model redis
    sed -i "/^listen:/a\  - jobs$port=tcp://\$listen:$port?auth=required" member.yaml
    althing init
    deploy --restart "${MEMBERS[@]}"
    touch "$EXPECTED/ports/$port"
}

rotate_data_key() {
    local before
    keys_in_use() { curl -s "${MEMBERS[@]/%/:2381/metrics}" | grep -o 'key_id="[^"]*"' | sort -u; }
    before=$(keys_in_use)
    sed -i "1i $(openssl rand -base64 32)" data.key
    althing init
    deploy --restart "${MEMBERS[@]}"
    [[ $(keys_in_use) == key_id=* && $(keys_in_use) != *"$before"* ]] || fault 'the old key is still in use'
}

# At first the administrator expects the file to change the password.
change_password() {
    openssl rand -hex 16 >/root/new.password
    (
        enter_copy_of .
        cp /root/new.password root.password
        althing init
        refused 'user passwd root' ./deploy "${MEMBERS[@]}"
    )
    althing user passwd root </root/new.password
    echo "root:$ALTHING_PASSWORD" >"$EXPECTED/logins/password"
    cp /root/new.password root.password
    althing init
    deploy "${MEMBERS[@]}"
}

# The machine's check refuses such a certificate. A member that gets it in another way keeps its valid one.
renew_from_fast_clock() {
    choose_member
    (
        enter_copy_of .
        faketime -f +2h althing init --renew
        refused 'not valid before' faketime -f +2h ./deploy "$m"
        scp -q "$m/althing/member.pem" "$m:/etc/althing/"
    )
    await 'not valid before' doctor
    presents "$m" "$m/althing/member.pem"
    refused 'not made from this directory' ./deploy "$m"
    ./deploy --force "$m"
    renew
}

start_new_member() {
    eventually althing members add "$1" --peer-urls "https://$1:2380"
    deploy "$1"
    ssh "$1" systemctl enable --quiet --now althing
    await "$1 +voter" members
}

replace_member() {
    choose_member
    althing members can-stop "$m" --wait 1m
    althing init --add "$m=$m"
    grep -q '^zone:' "$m/althing.yaml" || fault "$m has lost its zone"
    machine erase "$m"
    boot "$m"
    for outdated in "$EXPECTED"/cas/*; do
        (
            enter_copy_of "$outdated"
            althing init --add "$m=$m"
            refused 'not made from this directory' ./deploy "$m"
        )
    done
    eventually althing members remove "$m"
    start_new_member "$m"
}

add_and_remove_member() {
    althing init --add n4=n4@d
    grep -q '^peer-cert-allowed-cn:.*n4' n1/althing.yaml || fault 'the members would refuse n4'
    boot n4
    refused 'peer-cert-allowed-cn lacks' ./deploy n4
    deploy --restart "${MEMBERS[@]}"
    start_new_member n4
    althing members drain n4
    althing members remove n4
    machine erase n4
    sed -i '/n4=/d' cluster.yaml
    althing init --set peer-cert-allowed-cn=n1,n2,n3
    deploy "${MEMBERS[@]}"
}

restore_keyspace() {
    enter_copy_of .
    althing snapshot save --all backup --encryption-key-file data.key
    redis -e flushall
    althing snapshot restore backup --encryption-key-file data.key --keyspace redis --replace
}

reshard() {
    althing keyspace reshard redis --shards 2
    althing keyspace reshard redis --shards 1
}

revoke_token() {
    echo "app:$(cat "$EXPECTED/token")" >"$EXPECTED/logins/token"
    althing token revoke app clients
    althing token create app clients >"$EXPECTED/token"
}

lose_agent() {
    agent_is() { api n1 /v1/health/node/admin | jq -e --arg status "$1" '.[0].Status == $status'; }
    althing agent --join n1,n2,n3 --gossip-key-file gossip.key >/root/agent.log 2>&1 &
    eventually agent_is passing
    kill -KILL $!
    eventually agent_is critical
}

# A firewall closes one member's gossip port.
block_gossip() {
    firewall() { ssh "$m" "ip rule $1 dport 8301 blackhole && ip rule $1 sport 8301 blackhole"; }
    choose_member
    firewall add
    sleep 40
    await "gossip cannot see $m," doctor
    firewall delete
}

# A renewal does not undo the edit. Once member.yaml has the same, the renewal goes through.
edit_on_machine() {
    local edit="/^listen:/a\  - dns=0.0.0.0:8600"
    choose_member
    ssh "$m" "sed -i '$edit' /etc/althing.yaml"
    althing init --renew
    refused '^  - listen: dns=' ./deploy "${MEMBERS[@]}"
    sed -i '/ - gossip=/a\  - dns=$listen:8600' member.yaml
    althing init
    deploy --restart "${MEMBERS[@]}"
    touch "$EXPECTED/ports/8600"
}

# Only the last machine lacks the directory.
deploy_invalid_setting() {
    enter_copy_of .
    for m in n1 n2; do ssh $m install -d -o althing /srv/logs; done
    althing init --set log-outputs=/srv/logs/althing.log
    refused 'cannot write to /srv/logs' ./deploy "${MEMBERS[@]}"
}

# No check can find this before the restart.
restart_with_taken_port() {
    enter_copy_of .
    althing init --set 'listen-metrics-urls=http://$listen:22'
    refused 'runs with its earlier' ./deploy --restart --wait 30s "${MEMBERS[@]}"
}

lose_settings() {
    enter_copy_of .
    althing init --services memcached 2>&1 | grep 'removed.*redis=' || fault "init does not name the port that it removes"
    rm member.yaml
    refused 'member.yaml is missing' althing init --renew
}

# Certificates from new CAs, before anybody trusts those.
skip_a_step() {
    enter_copy_of .
    althing init --new-ca ca,peer-ca
    althing init --renew
    refused 'would refuse the certificate of n2' ./deploy n2
    refused 'give ca.pem to every client' ./deploy "${MEMBERS[@]}"
}

revoke_certificate_in_use() {
    local ca=(openssl ca -config ca.cnf -cert peer-ca.pem -keyfile peer-ca.key)
    enter_copy_of .
    touch index
    printf '%s\n' '[ca]' default_ca=own '[own]' database=index default_md=sha256 default_crl_days=9 >ca.cnf
    "${ca[@]}" -revoke n1/althing/peer.pem
    "${ca[@]}" -gencrl -out n2/althing/crl.pem
    althing init --set peer-crl-file=/etc/althing/crl.pem
    refused 'n2 would refuse the certificate of n1: its peer-crl-file' ./deploy n2
}

meet_odd_machine() {
    choose_member
    deploy "$m"
    ssh "$m" chmod 600 /etc/althing.yaml
    refused 'cannot read /etc/althing.yaml' ./deploy "$m"
    ssh "$m" chmod 644 /etc/althing.yaml /etc/althing/data.key
    ./deploy "$m" 2>&1 | grep 'data.key .* is open to all users'
    ssh "$m" chmod 600 /etc/althing/data.key
    printf '%s\n' 'RequestTTY force' 'RemoteCommand tmux' >>/root/.ssh/config
    ./deploy "$m"
    sed -i '/RequestTTY/d; /RemoteCommand/d' /root/.ssh/config
    # A mount point cannot be replaced, so the swap fails at its last file.
    enter_copy_of .
    althing init --renew --set quota-backend-bytes=3GiB
    ssh "$m" mount --bind /etc/althing/peer.pem /etc/althing/peer.pem
    refused 'did not finish' ./deploy "$m"
    ssh "$m" umount /etc/althing/peer.pem
}

# A colleague follows a runbook in an outdated copy of the directory.
deploy_from_copy() {
    local changes=(--set=quota-backend-bytes=4GiB --renew --new-ca=peer-ca)
    enter_copy_of "/root/copies/$1"
    althing init "${changes[RANDOM % 3]}"
    refused 'newest copy' ./deploy "${MEMBERS[@]}"
}
