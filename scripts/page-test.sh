#!/usr/bin/env bash
# Checks the page in a real browser. SHOTS is a folder for pictures; empty: none are kept.
set -euo pipefail
cd "$(dirname "$0")/.."

for browser in "${SKEIN_BROWSER:-}" chromium chromium-headless-shell google-chrome chrome; do
  if [ -n "$browser" ] && browser=$(command -v "$browser"); then break; fi
  browser=
done
if [ -z "$browser" ] || ! command -v npm >/dev/null; then
  echo "page-test SKIPPED: it needs npm and chromium; SKEIN_BROWSER names another browser of its kind"
  exit
fi

modules=.cache/page
if ! cmp -s web/test/package-lock.json "$modules/package-lock.json" || [ ! -d "$modules/node_modules" ]; then
  echo "fetching the browser's driver and the type checker, once"
  mkdir -p "$modules"
  cp web/test/package.json web/test/package-lock.json "$modules"
  npm ci --prefix "$(realpath "$modules")" --ignore-scripts --no-audit --no-fund --loglevel=error
fi
"$modules/node_modules/.bin/tsc" -p web/test
for file in uPlot.iife.min.js uPlot.min.css; do
  cmp "$modules/node_modules/uplot/dist/$file" "web/assets/uplot/$file"
done

shots=${1:-}
if [ -n "$shots" ]; then mkdir -p "$shots" && shots=$(realpath "$shots"); fi
SKEIN_BROWSER=$browser SKEIN_PAGE_MODULES=$(realpath "$modules") SKEIN_PAGE_SHOTS=$shots \
  go test -v -tags invariants,tinygo,grpcnotrace -count=1 -timeout 10m -run 'InABrowser$' ./cmd/skein | grep -Ev '^(=== |PASS|ok )'
