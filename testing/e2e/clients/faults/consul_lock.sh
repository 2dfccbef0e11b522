#!/bin/bash
# Two supervised copies of a service, of which `consul lock` runs one: consul_lock.sh CONSUL KEY. It prints the events of books.py.
# The service never ends by itself, so each end of `consul lock` is an error.

supervise() {
    local said
    while :; do
        # shellcheck disable=SC2016
        said=$("$1" lock -shell=false "$2" bash -c 'while echo "holds $$" >&3; do sleep 0.1; done' 2>&1)
        echo "error ${said//$'\n'/ }"
        sleep 1
    done
}

exec 3>&1
supervise "$@" &
supervise "$@"
