#!/usr/bin/env bash
# Runs Garage, an S3 server, on loopback until this script is terminated: garage.sh EMPTY_DIR PORT
# It also uses PORT + 1. Once the bucket exists, it prints Kuorum's settings for it on one line.
# `../install.sh garage` installs the program.
set -euo pipefail
work=$(realpath "${CONFORMANCE_DIR:-$(dirname "$0")/../../../.conformance}")
garage=("$work/garage/bin/garage" -c garage.toml)
cd "$1"
port=$2

random_hex() { od -An -N"$1" -tx1 /dev/urandom | tr -d ' \n'; }
key=GK$(random_hex 12) secret=$(random_hex 32)
cat >garage.toml <<END
metadata_dir = "meta"
data_dir = "data"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:$((port + 1))"
rpc_public_addr = "127.0.0.1:$((port + 1))"
rpc_secret = "$(random_hex 32)"
[s3_api]
s3_region = "garage"
api_bind_addr = "127.0.0.1:$port"
END

"${garage[@]}" server >>log 2>&1 &
server=$!
trap 'kill "$server"; wait' EXIT
{
    until "${garage[@]}" status; do
        ((SECONDS < 60))
        sleep 0.3
    done
    "${garage[@]}" layout assign -z zone -c 10G "$("${garage[@]}" node id -q | cut -c-16)"
    "${garage[@]}" layout apply --version 1
    "${garage[@]}" key import --yes "$key" "$secret"
    "${garage[@]}" bucket create kuorum
    "${garage[@]}" bucket allow --read --write --key "$key" kuorum
} >>log 2>&1
echo archive.url=s3://kuorum/archive "archive.endpoint=http://127.0.0.1:$port" archive.region=garage \
    archive.credentials=static "archive.access.key.id=$key" "archive.secret.access.key=$secret"
wait "$server"
