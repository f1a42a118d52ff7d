# shellcheck shell=bash
# The launcher of shell scripts that need local brokers. It runs commands in the background, and logs to $work/NAME.log.
started=()

# start NAME PATTERN COMMAND...: waits until a line of the command's output matches, and sets `ready` to that line.
start() {
  local log=${work:?}/$1.log deadline=$((SECONDS + 60))
  : >"$log"
  "${@:3}" >>"$log" 2>&1 &
  started=($! "${started[@]}")
  until ready=$(grep -m1 "$2" "$log"); do
    if ! kill -0 "${started[0]}" 2>/dev/null || ((SECONDS > deadline)); then
      cat "$log" >&2
      echo "the $1 did not start" >&2
      return 1
    fi
    sleep 0.1
  done
}

# start_cluster UNDERSTUDY [OPTION...]: starts `understudy dev` in $work/cluster, on free ports.
start_cluster() {
  start cluster '"event":"ready"' "$1" dev --json --dir "$work/cluster" --amqp-port 0 --management-port 0 "${@:2}"
}

# field NAME [ROLE]: prints each value of a JSON field in `ready`, or only those of the brokers in this role.
field() {
  grep -o "\"$1\":\"[^\"]*\"${2:+[^\}]*\"role\":\"$2\"}" <<<"$ready" | cut -d'"' -f4
}

# Stops the commands in the reverse order of their starts. Fails unless all were running and have exited with status 0.
stop_all() {
  local process status=0
  for process in "${started[@]}"; do
    kill "$process" && wait "$process" || status=1
  done
  started=()
  return "$status"
}
