# shellcheck shell=bash
# Records and checks a history of store operations on all servers. Source this file after workload.sh.
: "${root:?}" "${store_tls:?}" "${servers:?}"
harness=${ENGRAM_HARNESS:-$root/bin/engram-harness}

start_history() {
  history_prefix=/drill/$SRANDOM/
  "$harness" check --endpoints "$(store_urls "${servers[@]}")" "${store_tls[@]}" --prefix "$history_prefix" --seed "$RANDOM" \
    --outages --seconds 3600 >history.log 2>&1 &
  history_job=$!
  soon prints lists/ store get --prefix "$history_prefix" --keys-only
}

# end_history STATUS: whether the checkers exit with this status.
end_history() {
  local status=0
  kill "$history_job"
  wait "$history_job" || status=$?
  [ $status = "$1" ] || { cat history.log && return 1; }
}

check_history() {
  holds_now "the checkers accept the history" end_history 0
  grep -E '^(  part|Checked|Transactions)' history.log | sed 's/^ */    /'
}

# Acknowledged appends disappear, as they would if a server came back with old data.
check_doctored_history() {
  start_history
  store del --prefix "${history_prefix}r0/lists/" >/dev/null
  holds_now "the checkers reject a history with lost writes" end_history 1
  grep Broken history.log | sed 's/^/    /'
}
