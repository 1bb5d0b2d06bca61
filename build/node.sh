#!/usr/bin/env bash
exec "$(dirname "$0")/fetch.sh" "$@" node # Release 0.2.0 documented this command.
