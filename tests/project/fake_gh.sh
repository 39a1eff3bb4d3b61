#!/bin/sh
# Stands in for GitHub's `gh`, and keeps one release in the folder $HUB.
set -eu
case "$1 $2" in
"repo view") echo '{"url": "https://example.com/kvshim"}' ;;
"release list")
    if [ -e "$HUB/draft" ]; then
        echo "[{\"tagName\": \"v1.2.0\", \"isDraft\": $(cat "$HUB/draft")}]"
    else
        echo '[]'
    fi ;;
"release create")
    mkdir "$HUB" "$HUB/files"
    echo "$*" > "$HUB/notes"
    case "$*" in *" --draft "*) echo true ;; *) echo false ;; esac > "$HUB/draft" ;;
"release upload")
    for argument; do [ ! -f "$argument" ] || cp "$argument" "$HUB/files"; done
    [ "${FAILING:-}" != upload ] || : > "$HUB/files/kvshim.deb" ;;
"release download") cp "$HUB"/files/* "$5" ;;
"release edit") echo "${4#--draft=}" > "$HUB/draft" ;;
*) exit 2 ;;
esac
