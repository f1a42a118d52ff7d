# Sourced by up, down and run: chooses the DRIVER, whose commands are the same on either cluster (cluster/driver.sh).
#
# kind is chosen where a Docker engine answers, the hermetic cluster elsewhere; UNDERSTUDY_CLUSTER decides otherwise.
# shellcheck shell=bash disable=SC2034 # some are for those who source this

E2E=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
ROOT=$(cd "$E2E/.." && pwd)
die() { printf '%s: %s\n' "$(basename "$0")" "$*" >&2; exit 1; }
say() { printf '%s: %s\n' "$(basename "$0")" "$*" >&2; }

[ "$(uname -s)" = Linux ] || die "the test cluster runs this machine's binaries, so it needs Linux; see docs/install.md for other clusters"

if [ -z "${UNDERSTUDY_CLUSTER:-}" ]; then
  UNDERSTUDY_CLUSTER=hermetic
  if command -v docker >/dev/null && docker info >/dev/null 2>&1; then UNDERSTUDY_CLUSTER=kind; fi
  # The private engine of cluster/kind-engine.sh.
  if [ -d /run/understudy-kind ]; then UNDERSTUDY_CLUSTER=kind; fi
fi

case $UNDERSTUDY_CLUSTER in
  hermetic)
    [ "$EUID" = 0 ] || die "a cluster of network namespaces needs root, and no Docker engine answers: run it with sudo --preserve-env=HOME,PATH"
    KUBECTL_WORDS="e2e/cluster/hermetic kubectl"
    EXEC_WORDS="e2e/cluster/hermetic exec"
    ;;
  kind)
    KUBECTL_WORDS="e2e/cluster/kind kubectl"
    EXEC_WORDS="$KUBECTL_WORDS run client -it --rm --image=IMAGE --"
    ;;
  *) die "UNDERSTUDY_CLUSTER is '$UNDERSTUDY_CLUSTER': it must be kind or hermetic" ;;
esac
DRIVER=$E2E/cluster/$UNDERSTUDY_CLUSTER
