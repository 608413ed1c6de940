#!/usr/bin/env bash
# Tests whether this version keeps the promises of earlier commits. Each earlier program is built once,
# from the history of this clone, into .cache/compat. The tests are in scripts/compat.
#
#   scripts/compat.sh          everything: minutes, most of them training while processes are upgraded
#   scripts/compat.sh short    without clusters
set -euo pipefail

cd "$(dirname "$0")/.."
readonly OLDER=(b903877 84b03578)
# The flags of make build and make test, so that libraries are not compiled again.
export CGO_ENABLED=0
readonly TEST=(go test -tags "invariants,tinygo,grpcnotrace" -vet=off -count=1)

short=()
[ "${1:-}" != short ] || short=(-short)
(cd tools/apidiff && go build -o ../../.cache/bin/apidiff golang.org/x/exp/cmd/apidiff)

status=0
for older in "${OLDER[@]}"; do
	dir=$PWD/.cache/compat/$older
	if ! git cat-file -e "$older^{commit}" 2>/dev/null; then
		echo "compat SKIPPED: this clone has no commit $older; git fetch --unshallow brings it"
		continue
	fi
	if [ ! -x "$dir/skein" ]; then
		echo "building the program of $older, once"
		rm -rf "$dir"
		mkdir -p "$dir/src"
		git archive "$older" | tar -x -C "$dir/src"
		(cd "$dir/src" && go build -tags tinygo -ldflags "-s -w -X main.version=$older" -o ../skein.new ./cmd/skein)
		mv "$dir/skein.new" "$dir/skein"
	fi
	echo "against $older"
	export SKEIN_OLDER=$dir SKEIN_NOW=$PWD/bin/skein
	"${TEST[@]}" -run 'OfAnOlderRelease' ./cmd/skein || status=1
	"${TEST[@]}" -v -timeout 40m "${short[@]}" "${@:2}" ./scripts/compat ./k8s/crd |
		grep --line-buffered -Ev '^ *(=== |PASS|ok )' || status=1
done
exit $status
