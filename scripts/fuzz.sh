#!/usr/bin/env bash
# Runs every fuzz target of the repository on a number of inputs (default 20000x). It uses a number
# instead of a time, because with a time the go command sometimes fails with "context deadline exceeded"
# on a busy machine, although nothing was found (go.dev/issue/75804).
#
# Fuzzing begins with the inputs in the package's testdata/fuzz, which go test runs too. Some were made by
# hand: each has one mistake and is named after it. Others were found by fuzzing. If an input makes a
# target fail, it is written to that folder. Commit it under a name that describes its mistake.
set -euo pipefail

cd "$(dirname "$0")/.."
inputs=${1:-20000x}
[[ $inputs =~ ^[0-9]+x$ ]] || { echo "fuzz: say how many inputs, as 20000x; not \"$inputs\"" >&2; exit 2; }
readonly TAGS=invariants,tinygo,grpcnotrace # as make test
count=0
mkdir -p .cache
while read -r dir; do
	for target in $(grep -rhoE '^func (Fuzz[A-Za-z0-9_]*)' "$dir"/*_test.go | cut -d' ' -f2); do
		echo "fuzz $dir $target $inputs"
		go test -tags "$TAGS" -vet=off -run '^$' -fuzz "^$target\$" -fuzztime "$inputs" -fuzzminimizetime 100x "./$dir" >.cache/fuzz.log 2>&1 || {
			cat .cache/fuzz.log
			echo "fuzz: $target in $dir failed; its input is in $dir/testdata/fuzz/$target"
			exit 1
		}
		count=$((count + 1))
	done
done < <(git ls-files -co --exclude-standard '*_test.go' | xargs grep -l '^func Fuzz' | xargs -n1 dirname | sort -u)
echo "fuzz: $count targets, nothing found"
