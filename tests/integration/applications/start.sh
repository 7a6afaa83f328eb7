# The beginning of each application's script: a loopback, a broker, and a way to wait.
set -euo pipefail
export DO_NOT_TRACK=1 SCARF_ANALYTICS=false C_FORCE_ROOT=1

# Repeats a command until it succeeds, for up to five minutes.
eventually() {
    local deadline=$((SECONDS + 300))
    until "$@"; do
        ((SECONDS < deadline)) || { echo "Still fails: $*"; return 1; }
        sleep 1
    done
}

# Succeeds if workers have reported at least $3 runs of the task $2 as done, in the namespace $1.
has_done() {
    python - "$@" <<'PYTHON'
import sys, logmq
group, task, count = sys.argv[1:]
with logmq.Client("127.0.0.1:8080") as mq:
    sys.exit(sum(one.done for one in mq.list_tasks(group=group) if one.name == task) < int(count))
PYTHON
}

ip link set lo up
logmq serve --port 8080 --data-dir broker >broker.log 2>&1 &
eventually grep -qs "ready" broker.log
