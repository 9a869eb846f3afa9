#!/bin/sh
# Team red (user backup) asks for the node's data and for that of team blue (user games), with each kind of job.
#
# Run it as root, beside a node with the job users games, backup and nobody. PROGRAM is relais, and DATA the node's data
# directory. IMAGE is set only for the node of the package.
# shellcheck disable=SC2016  # the shells of the jobs expand those variables
set -eu
umask 022

place=$(mktemp -d /tmp/teams.XXXXXX)
trap 'rm -rf "$place"' EXIT
chmod 1777 "$place"
cd "$place"

admin() { "$PROGRAM" "$@"; }
red() { RELAIS_TOKEN=$red_token "$PROGRAM" "$@"; }
red_job() { red submit --queue red --follow "$@"; }

# Runs a workflow of these steps.
red_steps() {
    printf 'workflow: look\ndefaults: {queue: red}\nsteps: {%s}\n' "$1" >look.yaml
    red run look.yaml --wait
}

fail() {
    echo "$*" >&2
    exit 1
}

# The command must fail for the reason $1, and must show nothing private.
refused() {
    reason=$1
    shift
    if said=$("$@" 2>&1); then fail "allowed: $*: $said"; fi
    if echo "$said" | grep -q 'blue-only\|rlt_'; then fail "shown: $*: $said"; fi
    echo "$said" | grep -qi "$reason" || fail "refused for another reason than '$reason': $*: $said"
}

await_file() {
    timeout 300 sh -c 'until [ -s "$1" ]; do sleep 0.1; done' sh "$1" || fail "no job has written $1"
}

set_up() {
    admin nodes -o json | grep -q relais/isolated || fail "the node is not isolated"
    admin queues pause red
    early=$(admin submit --queue red --user games -o quiet -- true)

    RELAIS_TOKEN=$(admin token create --role admin -o quiet)
    export RELAIS_TOKEN
    red_token=$(admin token create --role submit --queue red -o quiet 2>warning)
    grep -q isolation=required warning || fail "the new token has no warning"
    admin doctor | grep -q isolation=required || fail "the doctor has no warning"

    admin cluster set isolation=required
    admin queues set blue user=games
    admin queues set red user=backup
    admin queues set red service_slots=1
    admin queues resume red
    if admin doctor | grep -w isolation; then fail "the doctor still warns"; fi
}

# The folder `open` is readable by all, so only the folders above it protect it.
start_blue() {
    printf blue-only | admin secrets set password --queue blue
    admin submit --queue blue --secret PASSWORD=password --secret-file FILE=password -- sh -ec '
        echo "$PASSWORD" >"$0/note"
        umask 022
        mkdir -p open/blue-only
        echo "#!/$PASSWORD" >open/script
        chmod +x open/script
        touch open/empty.db
        echo $$ "$PWD/open" "$FILE" >"$0/blue"
        exec sleep 3600' "$place"
    await_file blue
    read -r blue_process blue_folder blue_secret <blue
}

check_users() {
    [ "$(red_job -- id -un)" = backup ] || fail "red does not run as its user"
    [ "$(admin submit --follow -- id -un)" = nobody ] || fail "a tied user is the default of another queue"
    refused 'only run as .backup' red_job --user games -- true
    refused 'reserved for another queue' admin submit --user games -- true
    refused 'only run as .backup' red wait "$early"
}

check_commands() {
    set -- "$DATA/local-access.json" "$DATA"/identity/* "/proc/$blue_process/environ" \
        "$blue_folder/script" "$blue_secret" "$place/note"
    if [ -n "${IMAGE:-}" ]; then set -- "$@" /etc/relais/relais.toml "/proc/$blue_process/cmdline"; fi
    ls "$@" >/dev/null
    red_job -- sh -c 'for file; do if cat "$file" >/dev/null; then echo "read $file" >&2; exit 1; fi; done' sh "$@"

    refused denied red_job --cwd "$blue_folder" -- cat script
    refused denied red_job -- "$blue_folder/script"
    refused 'result file' red_steps "a: {run: 'ln -s $DATA/local-access.json \$RELAIS_RESULT_FILE'}"
    refused "can't keep" red_steps "a: {run: 'ln -s $DATA/local-access.json out', keep: [out]}"
    refused "can't keep" red_steps "a: {run: 'ln -s $blue_folder out', keep: ['out/*']}"
}

check_copies() {
    mkdir public
    echo hello >public/file
    red copy --queue red "$place/public" "$place/copied"
    [ "$(stat -c %U copied/file)" = backup ] || fail "a copy does not run as the user of its queue"
    refused denied red copy --queue red "$DATA/identity" "$place/copied"

    admin connections set files file "path=$blue_folder" --queue '*'
    admin connections set base sqlite "path=$blue_folder/empty.db" sql=true --queue '*'
    refused denied red copy --queue red files: "$place/copied"
    refused denied red_steps 'a: {wait: {file: {connection: files, path: script}, every: 1s, timeout: 2s}}'
    refused 'denied\|open' red_steps 'a: {sql: {connection: base, query: select 1}}'
}

check_services() {
    red services set web --queue red --health-command "id -un >>$place/checked" --health-timeout 1m \
        -- sh -c 'id -un >"$0/served"; exec sleep 3600' "$place"
    await_file served
    await_file checked
    [ "$(sort -u served checked)" = backup ] || fail "a service does not run as the user of its queue"
    red services rm web
}

check_containers() {
    # The job could replace this folder by a link.
    refused "paths inside .* can't be mounted" red_job --image "$IMAGE" --cwd "$place/copied" -- cat file
    red_job --image "$IMAGE" --cwd "$place/public" -- sh -ec 'cat file; grep "NoNewPrivs.*1" /proc/self/status'

    refused "paths inside .* can't be mounted" red_job --image "$IMAGE" --cwd "$DATA/identity" -- sh -c 'cat *'
    refused "paths inside .* can't be mounted" red_job --image "$IMAGE" --mount "$blue_folder:/blue" -- cat /blue/script
    refused denied red_job --image "$IMAGE" --mount /tmp:/host --cwd "/host${blue_folder#/tmp}" -- cat script
}

set_up
start_blue
check_users
check_commands
check_copies
check_services
if [ -n "${IMAGE:-}" ]; then check_containers; fi
