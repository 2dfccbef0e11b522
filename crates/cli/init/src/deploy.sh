#!/bin/sh
# Runs `althing deploy` for this directory; see ./deploy --help.
# `althing init` does not change this script again, so you may adapt it.
exec althing deploy --dir "$(dirname "$0")" "$@"
