#!/usr/bin/env bash
# Builds and runs the archive that tries Skein on a GPU. The archive needs neither Go, nor this tree, nor a network: see
# scripts/gpu/check and scripts/gpu/speed, which are in it.
#
#   scripts/gpu.sh build                write bin/gpu.tgz; without Go or its modules, one that is there is kept
#   scripts/gpu.sh check [--emulated]   unpack it, and run its check; results go to bin/gpu-results
#   scripts/gpu.sh speed [--emulated]   the same for speed
#   scripts/gpu.sh emulated COMMAND…    run a command with the variables that check sets, on the emulated driver
set -euo pipefail

cd "$(dirname "$0")/.."
readonly archive=bin/gpu.tgz

build() {
	if ! { command -v go >/dev/null && timeout 300 go list -deps -test -tags "$tags" ./cmd/skein ./device/cuda >/dev/null; }; then
		[ -f $archive ] || { echo "gpu: Go or its modules are missing; run make gpu-archive where they are, and copy $archive here" >&2; exit 1; }
		echo "gpu: Go or its modules are missing, so $archive stays as it is: $(tar -xzOf $archive gpu/VERSION)"
		return
	fi
	echo "building $archive; the first time takes some minutes"
	local kit=bin/gpu.new/gpu
	rm -rf bin/gpu.new
	mkdir -p $kit
	git describe --always --dirty >$kit/VERSION 2>/dev/null || echo unknown >$kit/VERSION
	go build -tags "$tags" -ldflags '-s -w' -o $kit/skein ./cmd/skein
	go test -c -vet=off -tags "$tags" -ldflags '-s -w' -o $kit/device.test ./device/cuda
	go test -c -vet=off -tags "$tags" -ldflags '-s -w' -o $kit/jobs.test ./cmd/skein
	if command -v g++ >/dev/null; then
		cp "$(go run -tags "$tags" ./device/cuda/emulated/library)" $kit/emulated.so
	else
		echo "gpu: without g++ there is no emulated driver to compare with" >&2
	fi
	cp scripts/gpu/{check,speed,stages.sh} scripts/oracle/bench_gpu.py $kit/
	tar -czf bin/gpu.new/gpu.tgz -C bin/gpu.new gpu
	mv bin/gpu.new/gpu.tgz $archive
	rm -rf bin/gpu.new
	echo "$archive: on the GPU's machine, tar -xzf gpu.tgz && gpu/check && gpu/speed"
}

export CGO_ENABLED=0
tags=${TAGS:-tinygo,grpcnotrace},cuda
case ${1:-} in
build) build ;;
check | speed)
	[ -f $archive ] || { echo "gpu: $archive is missing; make gpu-archive writes it" >&2; exit 1; }
	rm -rf bin/gpu # of an older archive
	tar -xzf $archive -C bin
	[ -x .cache/oracle/bin/python ] && export PYTHON=${PYTHON:-$PWD/.cache/oracle/bin/python}
	GPU_RESULTS=${GPU_RESULTS:-bin/gpu-results} exec "bin/gpu/$1" "${@:2}"
	;;
emulated)
	command -v g++ >/dev/null || { echo "SKIPPED: the GPU's own suite; the emulated driver needs g++"; exit; }
	. scripts/gpu/stages.sh
	library=$(go run ./device/cuda/emulated/library)
	use_driver "$library" "$library" "$library"
	exec "${@:2}"
	;;
*) sed -n '2,/^set/s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
