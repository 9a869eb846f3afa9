#!/bin/sh
# Sends a signed request to the bucket: lake.sh PATH [OPTIONS OF CURL]. The key stays out of the list of processes.
path=$1
shift
printf 'user = "%s"' "$LAKE_KEY" | curl --config - --fail --silent --show-error --aws-sigv4 aws:amz:us-east-1:s3 \
    --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$@" "$LAKE$path"
