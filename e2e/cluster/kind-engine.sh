# A private Docker engine for `kind`, on machines where none answers.
#
# It has its own socket, storage and network namespace. It therefore changes none of the machine's firewall rules, and its
# containers reach nothing outside. Images stay in the cache after it has stopped.
# shellcheck shell=bash

ENGINE_RUN=/run/understudy-kind
ENGINE_FILES=$CACHE/docker
# Not prefixed with "understudy-", because `hermetic down` deletes such namespaces.
ENGINE_NETWORK=kind-understudy

engine_is_private() { [ -d $ENGINE_RUN ]; }
engine_answers() { docker info >/dev/null 2>&1; }

# Points docker, kind and kubectl at the private engine.
engine_select() {
  unset DOCKER_CONTEXT
  export DOCKER_HOST=unix://$ENGINE_RUN/docker.sock KUBECONFIG=$ENGINE_RUN/kubeconfig
  PATH=$ENGINE_FILES/bin:$PATH:/usr/sbin:/sbin
}

# Runs a command where the ports that the engine publishes are reachable.
beside_engine() { # COMMAND...
  if engine_is_private; then nsenter --net=/run/netns/$ENGINE_NETWORK "$@"; else command "$@"; fi
}

# Unpacked instead of installed, because the package would start a system-wide daemon. It is Debian 13's, because older
# engines request every capability for a privileged container, including those that they lack themselves.
engine_fetch() {
  command -v apt-get >/dev/null || die "no Docker engine answers, and fetching one needs apt-get: start your own"
  "$TOOLS/need" containerd runc iptables ip:iproute2 mmdebstrap
  [ ! -d "$ENGINE_FILES/bin" ] || return 0
  local work=$ENGINE_FILES/download
  rm -rf --one-file-system "$work"
  mkdir -p "$work/bin"
  say "fetching Docker"
  mmdebstrap --variant=extract --include=docker.io,docker-cli trixie "$work/root" >"$work/log" 2>&1 ||
    die "cannot download the package docker.io: $(tail -n 1 "$work/log"); log: $work/log"
  mv "$work"/root/usr/{bin/docker,sbin/dockerd,sbin/docker-proxy} "$work/bin"
  mv "$work/bin" "$ENGINE_FILES"
  rm -rf --one-file-system "$work"
}

engine_start() {
  [ "$EUID" = 0 ] || die "no Docker engine answers, and starting one needs root: run it with sudo --preserve-env=HOME,PATH"
  engine_select
  engine_fetch
  engine_stop
  mkdir -m 0700 $ENGINE_RUN
  ip netns add $ENGINE_NETWORK
  ip -n $ENGINE_NETWORK link set lo up
  echo '{}' >$ENGINE_RUN/daemon.json
  # An empty /run/containerd makes the engine start its own containerd, in this network namespace.
  mkdir -p /run/containerd
  # shellcheck disable=SC2016 # The inner shell expands it.
  beside_engine setsid --fork unshare --mount --propagation slave bash -c 'mount -t tmpfs engine /run/containerd && exec "$@"' - \
    dockerd --config-file $ENGINE_RUN/daemon.json --host "$DOCKER_HOST" --group root --pidfile $ENGINE_RUN/pid \
    --exec-root $ENGINE_RUN/exec --data-root "$ENGINE_FILES/data" >"$ENGINE_FILES/log" 2>&1 </dev/null
  await 240 engine_answers || die "the Docker engine does not start: $(tail -n 1 "$ENGINE_FILES/log"); log: $ENGINE_FILES/log"
  # These are left after a reboot, and the node image cannot be restarted.
  docker ps --all --quiet | xargs --no-run-if-empty docker rm --force --volumes >/dev/null
}

engine_has_ended() { ! grep -qsF $ENGINE_RUN "/proc/$1/cmdline"; }

engine_stop() {
  local pid
  if pid=$(cat $ENGINE_RUN/pid 2>/dev/null) && ! engine_has_ended "$pid"; then
    kill "$pid"
    await 240 engine_has_ended "$pid" || die "the Docker engine (process $pid) does not stop; log: $ENGINE_FILES/log"
  fi
  [ ! -e /run/netns/$ENGINE_NETWORK ] || ip netns delete $ENGINE_NETWORK
  rm -rf $ENGINE_RUN
}
