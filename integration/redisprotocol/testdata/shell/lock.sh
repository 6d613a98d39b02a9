#!/bin/bash
set -eu
locks() { redis-cli -e -p "${HOLDFAST_REDIS_PORT:-4654}" "$@"; } # -e turns an error reply into a nonzero exit status

lease=$(locks LOCK orders/42 TTL 60000 WAIT 30000)
if [[ -z $lease ]]; then
	echo "orders/42 is busy" >&2
	exit 1
fi
{ read -r id; read -r token; } <<<"$lease"
trap 'locks RELEASE "$id" >/dev/null' EXIT

echo "working with fencing token $token"
locks RENEW "$id" >/dev/null # fails if the lock was lost
