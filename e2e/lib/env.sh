# shellcheck shell=bash disable=SC2034
# The environment of a suite that runs local brokers. Its `run` script sources this file.
#
#   root, here   the repository, and the directory of the script
#   BIN_DIR      the binaries under test (default: target/release)
#   cache        downloaded tools and libraries (UNDERSTUDY_CACHE)
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
cache=${UNDERSTUDY_CACHE:-$HOME/.cache/understudy}
BIN_DIR=${BIN_DIR:-$root/target/release}
[[ $BIN_DIR == /* ]] || BIN_DIR=$PWD/$BIN_DIR
export BIN_DIR UNDERSTUDY_CACHE=$cache PYTHONPATH=$root/e2e PYTHONDONTWRITEBYTECODE=1

need_binaries() {
  local binary
  for binary in "$@"; do
    [ -x "$BIN_DIR/$binary" ] || { echo "$BIN_DIR/$binary is missing: run make release, or set BIN_DIR" >&2; exit 1; }
  done
}

# Proton is packaged for the system's Python, /usr/bin/python3.
need_proton() {
  /usr/bin/python3 -c 'import proton' 2>/dev/null || "$root/tools/need" python3-qpid-proton:python3-qpid-proton
}
