# Three machines for the commands of the guide, as network and mount namespaces on one bridge.
# Run it in new network, mount and PID namespaces. PYTHON is the interpreter to install.
# Each address is NETWORK followed by the machine's number.
set -eu
declare -A machines

ssh() { nsenter --target "${machines[$1]}" --net --mount bash -ec "${*:2}"; }

scp() {
  local target=${!#}
  cp "${@:1:$#-1}" "/proc/${machines[${target%%:*}]}/root${target#*:}"
}

systemd-run() {  # --unit NAME COMMAND...
  "${@:3}" >> "/srv/$2.log" 2>&1 &
  echo $! > "/srv/$2.pid"
}

systemctl() {
  local unit file=/etc/systemd/system/${!#}.service
  if [ "$1" != enable ]; then
    for unit in "${@:2}"; do
      kill "$(cat "/srv/$unit.pid")"
      tail --pid "$(cat "/srv/$unit.pid")" --sleep-interval 0.1 -f /dev/null
    done
  fi
  if [ "$1" != stop ]; then
    systemd-analyze verify "$file"
    # The capability lets the user read a checkout and an interpreter in root's home.
    systemd-run --unit "${!#}" setpriv --reuid "$(sed -n 's/^User=//p' "$file")" \
      --inh-caps +dac_read_search --ambient-caps +dac_read_search $(sed -n 's/^ExecStart=//p' "$file")
  fi
}

replicator() { "$PYTHON" -m replicator "$@"; }
export -f systemd-run systemctl

mkdir -p opt/replicator/bin
printf '#!/bin/sh\nexec "$PYTHON" "$@"\n' > opt/replicator/bin/python
printf '#!/bin/sh\nexec "$PYTHON" -m replicator "$@"\n' > opt/replicator/bin/replicator
chmod +x opt/replicator/bin/*
mount -t overlay overlay -o "lowerdir=$PWD/opt:/opt" /opt
mount -t tmpfs tmpfs /run
ip link add switch up type bridge

for name in fra iad sin; do
  unshare --net --mount sleep infinity &
  machines[$name]=$!
  until [ "$(cat "/proc/$!/comm")" = sleep ]; do sleep 0.1; done
  ip link add "$name" up master switch type veth peer name eth0 netns $!
  ssh "$name" "
    ip link set lo up
    echo 0 > /proc/sys/net/ipv6/conf/eth0/accept_dad
    ip link set eth0 up
    ip address add $NETWORK${#machines[@]}/$PREFIX_LENGTH dev eth0
    mount -t tmpfs tmpfs /srv
    mkdir /srv/.upper /srv/.work
    mount -t overlay overlay -o lowerdir=/etc,upperdir=/srv/.upper,workdir=/srv/.work /etc"
done
