# shellcheck shell=bash
# The pages pass the arguments, `eventually` calls the inner functions, and commands for ssh are expanded here on purpose.
# shellcheck disable=SC2029,SC2119,SC2120,SC2317
# What the pages' test comments call, on the administrator's machine: the situation that a runbook begins with, and what
# happens between its steps.

set -E

# Builds the cluster of the production guide by that guide's own commands: production [SETTINGS [COMMANDS]].
# These are sed scripts, which change member.yaml before it is deployed, and the commands.
production() {
    local settings=${1:-}
    configure() { sed -i "$settings" member.yaml && althing init; }
    # shellcheck disable=SC1090
    source <(sed -e '/^..deploy/i configure' -e "${2:-}" "$SCENE/production.sh")
    cluster_is_ready
}

# The same with only the Redis port and without backups, which starts faster.
small() {
    production "/ - \(memcached\|zookeeper\|gateway\|dns\|gossip\)=/d; /^backup-/d; ${1:-}" "${2:-}"
}

# The same with n1 alone, for pages on which the number of members does not matter.
single() {
    production "/^backup-/d; ${1:-}" 's/ n2=[^ ]* n3=[^ ]*//; s/ n2 n3//'
}

# The guide's user `shop`, with its token where the applications look for it.
shop_user() {
    local token
    # shellcheck disable=SC1091
    source "$SCENE/shop_user.sh"
    export SHOP_TOKEN=$token
}

# A sed script that leaves authentication off.
# shellcheck disable=SC2034
WITHOUT_LOGINS='/^initial-root-hash-file/d'

# A member on this machine, with the package's configuration and these further lines.
packaged() {
    printf '%s\n' "$@" >>/etc/althing.yaml
    systemctl start althing
}

# Makes n1 the leader, so that the pages' tables are the same in every run.
cluster_is_ready() {
    eventually althing move-leader n1
}

# Repeats a command until it succeeds, for up to a minute.
eventually() {
    local deadline=$((SECONDS + 60))
    until "$@"; do
        ((SECONDS < deadline)) || return 1
        sleep 0.5
    done
}

# Runs `althing` until its output has a pattern.
await() {
    local pattern=$1
    shift
    printed() { althing "$@" 2>&1 | grep -E "$pattern"; }
    eventually printed "$@"
}

# Writes the Redis keys PREFIX1 to PREFIXCOUNT.
fill_redis() {
    seq "$2" | sed "s/.*/SET $1& item-&\r/" | redis --pipe
}

# Gives a machine's name another address. A machine that runs gets that address too.
readdress() {
    sed -i "s/.* $1\$/$2 $1/" "$SCENE/hosts"
    [ ! -e "$SCENE/machines/$1" ] || ssh "$1" ip address add "$2/16" dev eth0
}

# Installs and starts a service: unit HOST NAME COMMAND.
unit() {
    printf '[Service]\nExecStart=%s\n' "$3" | ssh "$1" "cat >/etc/systemd/system/$2.service && systemctl start $2"
}

# Waits until the archive has all that has been written.
archived() {
    local now
    now=$(date -u +%FT%T.%3NZ)
    reaches() { [[ $(althing snapshot list /mnt/backups/althing --encryption-key-file data.key | awk 'END { print $3 }') > $now ]]; }
    eventually reaches
}

# nginx on this machine, with files and an application behind it.
nginx_site() {
    mkdir -m 755 /srv/shop /srv/shop/downloads /srv/api
    (umask 022 && echo '<h1>Shop</h1>' >/srv/shop/index.html && echo '{"items": 3}' >/srv/api/cart)
    mkdir -p /var/log/nginx /var/lib/nginx
    cat >/etc/nginx/nginx.conf <<'END'
user www-data;
events {}
http {
    include mime.types;
    include sites-enabled/shop;
}
END
    cat >/etc/nginx/sites-enabled/shop <<'END'
server {
    listen 80;
    server_name shop.example.com;
    root /srv/shop;
    location /api/ {
        proxy_pass http://127.0.0.1:9000/;
    }
    location /downloads/ {
        autoindex on;
    }
}
END
    unit admin api '/usr/bin/python3 -m http.server 9000 --bind 127.0.0.1 --directory /srv/api'
    unit admin nginx "nginx -g 'daemon off;'"
    eventually curl -sf 127.0.0.1/api/cart
}

# Adds the member nNUMBER in a zone: join NUMBER ZONE.
join() {
    althing members add "n$1" --peer-urls "https://10.0.0.$1:2380"
    althing init --add "n$1=10.0.0.$1@$2"
    ./deploy "n$1"
    ssh "n$1" systemctl start althing
    await "n$1 +voter" members
}

# Leaves the keyspace `jobs` with one of its three replicas. Each of the two new members is alone in its zone, and so gets one.
lose_a_shard() {
    join 4 d
    join 5 e
    althing members drain n2
    althing members drain n3
    althing keyspace create jobs --replicas 3
    althing put --keyspace jobs nightly waiting
    althing automation pause
    machine off n4
    machine off n5
    sleep 8
}

# The production cluster on the last release.
last_release() {
    local package=althing_0.8.0_amd64.deb
    echo released >"$package"
    touch althing_0.9.0_amd64.deb
    downgrade() {
        dpkg -i "$package"
        for machine in n1 n2 n3; do
            scp -q "$package" "$machine:"
            ssh "$machine" dpkg -i "$package"
        done
    }
    small '' '/^..deploy/a downgrade'
}

# Another program fills the disk of n3, while clients write.
fill_disk() {
    ssh n3 'mount -o remount,size=96m /var/lib/althing; cat /dev/zero >/var/lib/althing/debug.dump' || true
    head -c 1000000 /dev/zero | althing put large || true
}

# Uses up the quota of the keyspace `events` with old versions of one key.
fill_history() {
    althing keyspace create events --quota 1MiB
    head -c 200000 /dev/urandom >value
    while althing put --keyspace events report <value; do :; done
}

old_etcd() {
    unit etcd1 etcd 'etcd --data-dir /srv/etcd --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://etcd1:2379'
    eventually etcdctl --endpoints http://etcd1:2379 put /config/colour blue
    etcdctl --endpoints http://etcd1:2379 put /config/size large
    etcdctl --endpoints http://etcd1:2379 put /config/colour green
}

old_redis() {
    printf '%s\n' 'dir /var/lib/redis' 'requirepass secret' 'maxmemory 1gb' 'repl-diskless-sync-delay 0' |
        ssh redis1 'rm -rf /var/lib/redis; mkdir -p /var/lib/redis /etc/redis; cat >/etc/redis/redis.conf'
    unit redis1 redis-server 'redis-server /etc/redis/redis.conf'
    eventually redis-cli -h redis1 ping
    seq 2000 | sed 's/.*/SET job:& waiting\r/' | REDISCLI_AUTH=secret redis-cli -h redis1 --pipe
}

old_zookeeper() {
    ssh zk1 'rm -rf /var/lib/zookeeper; mkdir -p /var/lib/zookeeper /etc/zookeeper/conf'
    printf '%s\n' tickTime=2000 dataDir=/var/lib/zookeeper clientPort=2181 maxSessionTimeout=60000 admin.enableServer=false |
        ssh zk1 'cat >/etc/zookeeper/conf/zoo.cfg'
    unit zk1 zookeeper '/usr/share/zookeeper/bin/zkServer.sh start-foreground'
    serves() { nc -w 2 zk1 2181 <<<srvr | grep Mode; }
    eventually serves
    printf '%s\n' 'create /jobs' 'create /jobs/nightly done' quit | /usr/share/zookeeper/bin/zkCli.sh -server zk1:2181
}

old_consul() {
    unit consul1 consul 'consul agent -dev -client 0.0.0.0 -bind 10.0.1.14 -log-level warn'
    eventually consul kv put -http-addr consul1:8500 shop/colour red
    curl -sf -X PUT -d '{"Node": "db1", "Address": "10.0.1.30", "Service": {"Service": "postgres", "Port": 5432}}' \
        consul1:8500/v1/catalog/register
    ssh app1 'mkdir /etc/consul.d && cat >/etc/consul.d/billing.hcl' <<<'service { name = "billing", port = 9000 }'
    unit app1 consul 'consul agent -data-dir /srv/consul -config-dir /etc/consul.d -bind 10.0.1.21 -retry-join consul1 -log-level warn'
    has_billing() { curl -s consul1:8500/v1/catalog/services | grep billing; }
    eventually has_billing
}

# Two clusters of one member each on this machine, on the client ports 2379 and 2479.
two_lone_members() {
    packaged 'allow-outbound: 127.0.0.1'
    local urls='--listen-client-urls http://127.0.0.1:2479 --listen-peer-urls http://127.0.0.1:2480'
    unit admin second "althing serve --data-dir /srv/second $urls --allow-outbound 127.0.0.1"
    eventually curl -sf 127.0.0.1:2479/readyz
}

# A member whose keyspace system is restored to a moment when a message and a TCC transaction were open.
work_in_doubt() {
    local dtm=127.0.0.1:2379/api/dtmsvr seat='"gid": "seat-17", "trans_type": "tcc"'
    packaged 'allow-outbound: 127.0.0.1'
    althing keyspace create system
    eventually curl -sf $dtm/submit -d '{"gid": "mail-17", "trans_type": "msg", "steps": [{"action": "service://mail/send"}], "payloads": [""]}'
    curl -sf $dtm/prepare -d "{$seat}"
    curl -sf $dtm/registerBranch -d "{$seat"', "branch_id": "01", "confirm": "service://seats/confirm", "cancel": "service://seats/cancel"}'
    althing snapshot save --all backup
    althing snapshot restore backup --keyspace system --replace
}

# HAProxy on this machine, with the reader's file and under the name that the reader has put into the certificates.
load_balancer() {
    echo 127.0.0.1 althing.example.com >>"$SCENE/hosts"
    unit admin haproxy "haproxy -f $PWD/haproxy.cfg"
    has_name() { openssl s_client -connect "$1:6379" -CAfile ca.pem -verify_hostname althing.example.com -verify_return_error; }
    for host in n1 n2 n3 althing.example.com; do eventually has_name "$host"; done
}

# A member without TLS that goes by the name db1.
application_cluster() {
    echo 127.0.0.1 db1 >>"$SCENE/hosts"
    packaged 'listen: [redis=127.0.0.1:6379, zookeeper=127.0.0.1:2181]'
    eventually redis-cli -e dbsize
    await 'zookeeper .* ready' keyspace list
}
