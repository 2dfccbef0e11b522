#!/usr/bin/env bash
# A distributed file system: SeaweedFS keeps its names in Althing, and loses no file when Althing's leader and SeaweedFS itself are killed.
# shellcheck source=examples/engines/cluster.sh
source "$(dirname "$0")/cluster.sh"
base_port=${BASE_PORT:-12400}
need weed 'install SeaweedFS, such as with: micromamba install -c conda-forge seaweedfs=4.18'

bucket=http://127.0.0.1:$((base_port + 10))/files
s3() { http --aws-sigv4 aws:amz:us-east-1:s3 --user app:secret --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$@"; }

# An S3 gateway, a master, a volume server and a filer in one process.
start_seaweedfs() {
    local port=$((base_port + 10)) ports=() role
    for role in s3 master volume filer; do
        ports+=("-$role.port=$port" "-$role.port.grpc=$((port + 1))")
        leftovers+=("/tmp/seaweedfs-$role-grpc-$((port + 1)).sock")
        port=$((port + 2))
    done
    start seaweedfs env -i TMPDIR="$scratch" "$(command -v weed)" server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 "${ports[@]}" \
        -master.telemetry=false -master.volumeSizeLimitMB=64 -volume.max=30 -filer -filer.localSocket=filer.sock \
        -s3 -s3.config=s3.json -s3.ip.bind=127.0.0.1 -s3.localSocket=s3.sock -s3.port.iceberg=0
    seaweedfs=$!
}

start_cluster "$base_port"
cat >filer.toml <<END
[etcd]
enabled = true
servers = "$ALTHING_ENDPOINTS"
key_prefix = "seaweedfs."
END
echo '{"identities": [{"name": "app", "credentials": [{"accessKey": "app", "secretKey": "secret"}], "actions": ["Admin"]}]}' >s3.json
echo "Starting SeaweedFS, with Althing as the store for its names."
start_seaweedfs
await "SeaweedFS creates a bucket" s3 --request PUT "$bucket"

mkdir originals
for round in 1 2 3; do
    kill_leader default
    for number in {0..9}; do
        # Each round's first file is large enough for several chunks.
        head -c $((number == 0 ? 9000000 : number * 1000)) /dev/urandom >"originals/$round$number"
        await "a file is stored" s3 --upload-file "originals/$round$number" "$bucket/"
    done
    echo "Stored $((round * 10)) files so far."
    # The filer starts only if the first of its servers is up.
    for member in ${ALTHING_ENDPOINTS//,/ }; do await "$member is back" http "http://$member/health"; done
done

echo "Killing and restarting SeaweedFS, so that it has nothing cached."
crash "$seaweedfs"
start_seaweedfs
await "SeaweedFS is back" s3 "$bucket?list-type=2"
listed=$(grep -o '<Key>' attempt.log | grep -c .)
kill_leader default
for file in originals/*; do
    await "a file is read" s3 --output copy "$bucket/${file#*/}"
    cmp "$file" copy
done
await "the names are read" "$althing" get --prefix seaweedfs./buckets/files --keys-only
names=$(grep -ac '[1-3][0-9]"\?$' attempt.log)
echo "Althing holds $names names, SeaweedFS lists $listed files, and every file has its contents."
[ "$names" = 30 ] && [ "$listed" = 30 ]
