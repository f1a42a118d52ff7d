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

need_python() {
  "$root/tools/need" python3
  python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' ||
    { echo "$(python3 --version) is too old: 3.11 or later is required" >&2; exit 1; }
  python3 -c 'import ensurepip' 2>/dev/null || "$root/tools/need" python3-venv
}

# Repeats a failed download once.
twice() { "$@" || { echo "once more: $*" >&2; "$@"; }; }

# install_once DIRECTORY STAMP COMMAND...: lets the command fill the directory anew, unless it has done so for this stamp.
install_once() {
  [ "$(cat "$1.stamp" 2>/dev/null)" != "$2" ] || return 0
  echo "installing ${1#"$cache"/}" >&2
  rm -rf "$1" "$1.stamp"
  mkdir -p "$1"
  twice "${@:3}" >&2 || return
  echo "$2" >"$1.stamp"
}

# need_environment DIRECTORY REQUIREMENTS [PIP OPTION...]: provides DIRECTORY/bin/python with the packages in that file.
need_environment() {
  need_python
  install_once "$1" "$(python3 --version) $(sha256sum <"$2")" create_environment "$@"
}

create_environment() {
  python3 -m venv "$1" && "$1/bin/pip" install --quiet --disable-pip-version-check --requirement "${@:2}"
}

# build_go_client OUTPUT SOURCE: builds with the libraries that e2e/clients/go pins.
build_go_client() {
  (cd "$root/e2e/clients/go" && twice env GOTOOLCHAIN=local GOFLAGS= go build -buildvcs=false -o "$1" "$2")
}
