# What `hermetic` and `kind` share. Each is a driver: a script by which the tests bring a cluster up and break it, without
# knowing which one they have. Both take these commands; a NODE is named as Kubernetes names it.
#
#   up | down                         make a control plane and three nodes | take them away
#   load IMAGE.tar...                 import image archives into every node
#   kubectl ...                       kubectl, as the administrator
#   exec CMD...                       run CMD where services can be reached by name, with KUBECONFIG set, and
#                                     UNDERSTUDY_E2E_DRIVER naming the driver
#   lose NODE | heal NODE             cut the node off the network | reconnect it
#   part NODE NODE | join NODE NODE   the two, and their pods, no longer reach each other | do again
#   freeze NODE | thaw NODE           stop all that runs on the node | let it go on
#   restore                           thaw and heal every node that needs it
#   stop apiserver | start apiserver  connections are refused | it is ready again
#   halt apiserver | resume apiserver connections are taken, and nothing is answered | it is ready again
#   halt dns | resume dns             cluster DNS answers nothing | it answers again
#   pid NS POD [CONTAINER]            print the container's first process, as this machine numbers it
#   netns NODE                        print the path of the node's network namespace
#   audit                             print the path of the log of all writes to the API server
#
# Who sources this defines a function `kubectl`.
# shellcheck shell=bash

die() { printf '%s: %s\n' "${0##*/}" "$*" >&2; exit 1; }
say() { printf '%s: %s\n' "${0##*/}" "$*" >&2; }
# The comment that the driver opens with.
usage() { sed -n '2,/^set -euo/{/^set/d;s/^# \{0,1\}//p}' "$0" >&2; }

# Tries a condition up to TRIES times, a quarter of a second apart.
await() { # TRIES CONDITION...
  local tries=$1
  shift
  for ((; tries > 0; tries--)); do
    "$@" >/dev/null 2>&1 && return 0
    sleep 0.25
  done
  return 1
}

api_ready() { kubectl get --raw /readyz; }

# Every write, and who it was; nothing of what was written.
audit_policy() {
  cat <<E2
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- level: Metadata
  verbs: [create, update, patch, delete, deletecollection]
- level: None
E2
}

resolv_conf() { # ADDRESS-OF-CLUSTER-DNS
  printf 'nameserver %s\nsearch default.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5 timeout:1 attempts:3\n' "$1"
}

# Goes before a file and a command: a private mount namespace makes the file its resolv.conf; later mounts of the machine
# still show.
# shellcheck disable=SC2016,SC2034 # the inner shell expands them; for those who source this
RESOLVING_BY=(unshare --mount --propagation slave bash -c 'mount --bind "$0" "$(realpath /etc/resolv.conf)" && exec "$@"')

# A container's control group has its id in its name, however deep the node has it.
container_pid() { # NAMESPACE POD [CONTAINER]
  local which=0 id pid
  [ $# -ge 2 ] || die "pid NAMESPACE POD [CONTAINER]"
  [ -z "${3:-}" ] || which="?(@.name==\"$3\")"
  id=$(kubectl -n "$1" get pod "$2" -o "jsonpath={.status.containerStatuses[$which].containerID}") || die "there is no pod $2 in $1"
  id=${id#containerd://}
  [ -n "$id" ] || die "pod $2 in $1 has no running container${3:+ $3}"
  while IFS=/ read -r _ _ pid _; do
    # The first process of a container is number 1 in its own process namespace.
    grep -qsE '^NSpid:.*\s1$' "/proc/$pid/status" && echo "$pid" && return
  done < <(grep -lsF "$id" /proc/[0-9]*/cgroup)
  die "container ${id:0:12} of pod $2 has no process"
}
