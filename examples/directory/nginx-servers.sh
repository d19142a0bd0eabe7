#!/bin/bash
# Keeps an nginx upstream equal to a service's ready endpoints.
# Usage: nginx-servers.sh NAMESPACE SERVICE PORT_NAME FILE
set -uo pipefail
url="http://127.0.0.1:18001/prometheus?namespace=$1&service=$2" port=$3 file=$4
servers='.[] | select(.labels.__meta_replicator_ready == "true")
  | select(.labels.__meta_replicator_port_name == $port) | "server \(.targets[0]);"'

while sleep 1; do
  curl -fsS --max-time 5 "$url" | jq -r --arg port "$port" "$servers" | sort > "$file.new" || continue
  # nginx rejects an empty upstream.
  if [ -s "$file.new" ] && ! cmp -s "$file.new" "$file"; then
    mv "$file.new" "$file"
    nginx -s reload
  fi
done
