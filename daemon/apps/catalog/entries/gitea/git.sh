#!/bin/sh
# Runs Git for Gitea, but never `git apply -3`. Before Gitea 1.27.1, that three-way merge runs in a bare repository,
# where it can write a hook that Git then executes (CVE-2026-60004). Without the option, it writes only to the index.
is_apply=false
for word do
  shift
  if [ "$word" = apply ]; then is_apply=true; fi
  if $is_apply && [ "$word" = -3 ]; then continue; fi
  set -- "$@" "$word"
done
exec git "$@"
