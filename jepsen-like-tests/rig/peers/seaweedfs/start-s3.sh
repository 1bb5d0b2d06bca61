#!/usr/bin/env bash
# Runs SeaweedFS with the bucket `backups`, and prints "S3 is ready" to standard error.
#
#   start-s3 FOLDER PORT
#
# It listens on 127.0.0.1:PORT and on the next seven ports, and accepts the credentials in AWS_ACCESS_KEY_ID and
# AWS_SECRET_ACCESS_KEY. FOLDER/pid has the ID of the server, which is killed when this script ends.
set -euo pipefail
weed=$(dirname "$(realpath "$0")")/weed port=$2
mkdir -p "$1" && cd "$1"

ports=()
for part in s3 master volume filer; do
  ports+=("-$part.port=$((port + ${#ports[@]}))" "-$part.port.grpc=$((port + ${#ports[@]} + 1))")
done
# SeaweedFS would create seven volumes, and hold all writes but the first for 15 s meanwhile.
export WEED_MASTER_VOLUME_GROWTH_COPY_1=1
setpriv --pdeathsig KILL "$weed" -logtostderr server -dir=. -ip=127.0.0.1 "${ports[@]}" -master.peers=none -master.telemetry=false \
  -volume.max=100 -filer.localSocket=filer.sock -s3 -s3.localSocket=s3.sock -s3.port.iceberg=0 &>weed.log &
echo $! >pid

put() {
  curl -sf -o /dev/null -m 10 --noproxy '*' -X PUT --aws-sigv4 aws:amz:us-east-1:s3 -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
    -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -H 'content-type: text/plain' --data-binary "$2" "http://127.0.0.1:$port/$1"
}

until put backups '' || true; put backups/ready no && put backups/ready yes; do
  kill -0 $!
  sleep 0.2
done
echo "S3 is ready" >&2
wait
