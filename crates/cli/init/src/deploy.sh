#!/bin/sh
# Usage: ./deploy NAME...
# Copies each member's files to the machine on which `ssh NAME` logs you in as root, and checks them there. It restarts nothing.
# `althing init` does not change this script again, so you may adapt it.
set -eu
cd "$(dirname "$0")"
: "${1:?name the members to deploy}"

for member; do
    # Fails if the machine has a key that the new file lacks. Data or backups may need that key.
    status=0
    ssh "$member" '[ ! -e /etc/althing/data.key ] || ! grep -qvxF -e "" -f - /etc/althing/data.key' \
        <"$member/althing/data.key" || status=$?
    [ $status != 1 ] || echo "error: $member has another key in /etc/althing/data.key, so nothing was copied to it" >&2
    [ $status = 0 ] || exit $status
    scp -q -r "$member/althing.yaml" "$member/althing" "$member:/etc/"
    # systemd would prepare /var/lib/althing only at the first start, and the check needs it now.
    ssh "$member" 'mkdir -p /var/lib/althing && chown althing: /var/lib/althing && chown -R althing /etc/althing &&
        cd / && runuser -u althing -- althing serve --check --config-file /etc/althing.yaml'
done
