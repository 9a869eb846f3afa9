#!/usr/bin/env bash
# Runs before a pod's node starts. If the volume is empty, this script fetches a join token or creates the cluster.
#
# The Secret records that the cluster exists. Only the first pod creates a cluster, and only if Kubernetes confirms that the
# Secret doesn't exist. A lack of response from the other nodes proves nothing, because they may all be down.
set -euo pipefail
umask 077

SECRET=relais-cluster
ACCOUNT=/run/relais/kubernetes
SETTINGS=/run/relais/join/relais.toml
# This file is written before the cluster is created, and removed once the Secret is stored.
FOUNDING=$RELAIS_DATA_DIR.founding

scratch=$(mktemp --directory)
trap 'rm -rf "$scratch"' EXIT

# Calls the Secrets API. Prints the HTTP status (000 if there is no response), and saves the response body to a file.
ask_kubernetes() {
    curl --silent --show-error --max-time 10 --noproxy '*' --output "$scratch/answer" --write-out '%{http_code}' \
        --cacert $ACCOUNT/ca.crt --header @<(echo "Authorization: Bearer $(<$ACCOUNT/token)") \
        "https://kubernetes.default.svc/api/v1/namespaces/$NAMESPACE/secrets$1" "${@:2}" || true
}

from_secret() {
    jq --raw-output ".data[\"$1\"] | @base64d" "$scratch/answer"
}

wait_because() {
    echo "waiting: $1"
    sleep 2
}

has_identity() {
    [ -e "$RELAIS_DATA_DIR/identity/node.pem" ]
}

another_node_answers() {
    curl --silent --max-time 10 --noproxy '*' --output /dev/null "http://$NODES:7700/livez"
}

found_cluster() {
    touch "$FOUNDING"
    sync "$(dirname "$FOUNDING")"

    # The node's standard output contains a join token, which must stay out of the log.
    relais start >/dev/null &
    local node=$!
    until curl --silent --fail --noproxy '*' --output /dev/null http://127.0.0.1:7700/readyz; do
        kill -0 $node
        sleep 0.2
    done

    relais token create --role admin --name kubernetes --data-dir "$RELAIS_DATA_DIR" -o quiet >"$scratch/token"
    relais cluster ca --token-file "$scratch/token" >"$scratch/ca.pem"
    kill $node
    wait $node
}

store_secret() {
    jq --null-input --arg name $SECRET --rawfile token "$scratch/token" --rawfile ca "$scratch/ca.pem" \
        '{metadata: {name: $name}, stringData: {token: $token | rtrimstr("\n"), "ca.pem": $ca}}' >"$scratch/secret"

    # 409 means that an earlier request succeeded but its response was lost.
    until [[ $(ask_kubernetes "" --json "@$scratch/secret") =~ 201|409 ]]; do
        wait_because "couldn't store the Secret $SECRET: $(jq --raw-output .message "$scratch/answer")"
    done
}

fetch_join_token() {
    from_secret ca.pem >"$scratch/ca.pem"
    curl --silent --show-error --fail --max-time 20 --noproxy '*' --cacert "$scratch/ca.pem" \
        --header @<(echo "Authorization: Bearer $(from_secret token)") \
        --json '{"kind": "join", "ttl": "24h"}' "$RELAIS_ADVERTISE_HTTP/v1/tokens" |
        jq --raw-output --exit-status '"join = \(.join | tojson)", "token = \(.token | tojson)"' >$SETTINGS
}

until has_identity && [ ! -e "$FOUNDING" ]; do
    status=$(ask_kubernetes "/$SECRET")

    if ! getent hosts "${RELAIS_ADVERTISE%:*}" >/dev/null; then
        wait_because "the name ${RELAIS_ADVERTISE%:*} does not resolve yet"
    elif [ "$status" = 200 ] && [ -e "$FOUNDING" ]; then
        rm "$FOUNDING"
    elif [ "$status" = 200 ]; then
        fetch_join_token && exit
        wait_because "the cluster exists, but hasn't issued a join token; see docs/operations/kubernetes.md if this persists"
    elif [ "$status" != 404 ]; then
        wait_because "Kubernetes has answered $status for the Secret $SECRET; check the Role and the network policies"
    elif another_node_answers; then
        wait_because "a cluster is running, but the Secret $SECRET is missing; see docs/operations/kubernetes.md to recreate it"
    elif [[ $RELAIS_NAME != *-0 ]]; then
        wait_because "the first pod hasn't created the cluster yet"
    else
        found_cluster
        store_secret
    fi
done

# With this setting, the node itself never creates a cluster.
echo "join = \"$NODES:7800\"" >$SETTINGS
