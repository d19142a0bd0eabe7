# Starts nginx, PostgreSQL, Redis, a gRPC server and a stream server. Every reply names $CLUSTER.
# As process 1 this shell ignores SIGTERM, so the servers run throughout the grace period.
set -eu

# By default nginx closes a connection after 1000 requests or an hour, which a long run would count.
cat > /tmp/nginx.conf <<CONF
daemon off;
events {}
http {
  access_log off;
  keepalive_requests 1000000;
  keepalive_time 2d;
  server {
    listen [::]:8080 ipv6only=off;
    listen [::]:8081 ipv6only=off http2;
    return 200 "$CLUSTER \$remote_port";
  }
  server {
    listen [::]:9080 ipv6only=off;
    listen [::]:9081 ipv6only=off http2;
    keepalive_time 20s;
    # For HTTP/1.1, nginx checks that limit only after it has chosen a location.
    location / { return 200 "$CLUSTER \$remote_port"; }
  }
}
CONF
nginx -c /tmp/nginx.conf &

echo "host all all all trust" > /tmp/hba.conf
setpriv --reuid=postgres --regid=postgres --init-groups /usr/lib/postgresql/15/bin/postgres \
  --config-file=/etc/postgresql/15/main/postgresql.conf --hba-file=/tmp/hba.conf \
  --listen-addresses='*' --port=5432 --cluster-name="$CLUSTER" --fsync=off --ssl=off \
  --max-connections=500 &

redis-server --protected-mode no --save '' &
until redis-cli ping 2> /dev/null; do sleep 0.2; done
redis-cli set cluster "$CLUSTER"
redis-cli -r -1 -i 0.2 publish cluster "$CLUSTER" > /dev/null &

python3 /programs/stream_server.py "$CLUSTER" &
python3 /programs/grpc_server.py "$CLUSTER" &
wait
