#!/bin/bash
# Becomes the broker rabbit@nNUMBER on 127.0.0.1NUMBER, which finds its peers through Consul's API. Its files go to the current directory.
#
#   rabbitmq.sh PACKAGES NUMBER CONSUL_PORT EPMD_PORT SHARED_PORT FREE_PORT
#
# All brokers are called rabbit, so each needs an epmd of its own. That gives the broker's own port for every host, so all brokers listen
# on SHARED_PORT. RabbitMQ's test for a port in use ignores the address, and is therefore given FREE_PORT.
set -eu
packages=$1 number=$2 consul_port=$3 epmd_port=$4 shared_port=$5 free_port=$6

cat >rabbitmq.conf <<END
listeners.tcp = none
distribution.listener.interface = 127.0.0.1$number
distribution.listener.port_range.min = $shared_port
distribution.listener.port_range.max = $shared_port
cluster_formation.peer_discovery_backend = consul
cluster_formation.consul.host = 127.0.0.1
cluster_formation.consul.port = $consul_port
END
echo '[rabbitmq_peer_discovery_consul].' >enabled_plugins
printf '%s\n' '{lookup, [file]}.' '{host, {127,0,0,11}, ["n1"]}.' '{host, {127,0,0,12}, ["n2"]}.' >inetrc
sed "s|ROOTDIR=/usr|ROOTDIR=$packages/usr|" "$packages/usr/lib/erlang/bin/erl" >erl
chmod +x erl
(umask 077 && echo shared-by-the-brokers >.erlang.cookie)

# With RUNNING_UNDER_SYSTEMD, RabbitMQ's script leaves no shell between the caller and the broker.
exec env -i HOME="$PWD" LANG=C.UTF-8 PATH="$PWD:/usr/bin:/bin" RUNNING_UNDER_SYSTEMD=true \
    ERL_INETRC="$PWD/inetrc" ERL_EPMD_PORT="$epmd_port" ERL_EPMD_ADDRESS=127.0.0.1 \
    RABBITMQ_NODENAME="rabbit@n$number" RABBITMQ_DIST_PORT="$free_port" RABBITMQ_CONFIG_FILE="$PWD/rabbitmq.conf" \
    RABBITMQ_ENABLED_PLUGINS_FILE="$PWD/enabled_plugins" RABBITMQ_MNESIA_BASE="$PWD/data" RABBITMQ_LOG_BASE="$PWD" RABBITMQ_LOGS=- \
    RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="+S 1" \
    "$packages/usr/lib/rabbitmq/bin/rabbitmq-server"
