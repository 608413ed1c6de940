#!/usr/bin/env bash
# Tests Skein for other machines. For macOS it is built and vetted. The arithmetic of the generic path
# runs with GOAMD64=v3, where the compiler may fuse products and sums, and as arm64 under QEMU; both must
# give the same hashes as amd64.
#
#   scripts/cross.sh          everything: the tests of all packages of EMULATED too
#   scripts/cross.sh short    what CI runs: macOS on arm64, and the hashes
#
# The emulator is Debian's qemu-user-static, which is fetched without special rights, or qemu-aarch64 on
# the PATH. If there is none, the tests that need it say SKIPPED.
set -euo pipefail

cd "$(dirname "$0")/.."
export CGO_ENABLED=0
VET=$(go env GOTOOLDIR)/vet # for scripts/vet.sh
export VET
readonly TAGS=invariants,tinygo,grpcnotrace # as make test
SHORT=${1:-}
[[ $SHORT == "" || $SHORT == short ]] || {
	echo "cross: unknown argument ${SHORT@Q}; there is short" >&2
	exit 2
}

# These packages decide the bits of a training, and have tests with hashes from amd64: elementary
# functions, operations, and a model's weights after training. All other packages only move bytes.
HASHES='TestBitsAreTheSameOnAllMachines|TestAClassKeepsItsBits|TestTheGenericPathHasOneHashOnAllMachines'
HASHED=(./internal/exact ./device/cpu ./worker/trainer)

# The tests of these packages run under emulation, which is ten times slower. The list leaves out packages
# without arithmetic or formats, those whose tests start processes of their own program, which does not
# work under emulation, and those whose tests have time limits.
EMULATED=(./internal/exact ./internal/half ./internal/crc32c ./internal/strictjson ./jobspec ./shard ./optim
	./device/... ./model/... ./eval ./worker/trainer ./checkpoint ./data ./tokenizer/...)

say() { echo "cross: $*"; }

macs=(arm64 amd64)
[ -z "$SHORT" ] || macs=(arm64)
# The operator runs only in containers, and compiling its Kubernetes packages takes minutes. Those that
# the program itself needs are built with the program.
mapfile -t packages < <(go list ./... | grep -Ev '/k8s/|/cmd/skein-operator$')
# Folders with nothing but tests are vetted, but not built.
mapfile -t built < <(GOOS=darwin go list -f '{{if .GoFiles}}{{.ImportPath}}{{end}}' "${packages[@]}")
for arch in "${macs[@]}"; do
	GOOS=darwin GOARCH=$arch go build -tags "$TAGS" -o /dev/null "${built[@]}"
	GOOS=darwin GOARCH=$arch go vet -vettool=scripts/vet.sh -tags "$TAGS" "${packages[@]}"
	say "darwin/$arch builds and vets"
done

GOAMD64=v3 go test -tags "$TAGS" -vet=off -count=1 -run "$HASHES" "${HASHED[@]}"
say "GOAMD64=v3 gives the hashes of v1"

[ -n "$SHORT" ] || packages=(./...)
GOARCH=arm64 go vet -vettool=scripts/vet.sh -tags "$TAGS" "${packages[@]}"
say "linux/arm64 vets"

emulator=()
if [ "$(go env GOHOSTARCH)" != arm64 ]; then
	found=$(command -v qemu-aarch64-static || command -v qemu-aarch64 || true)
	if [ -z "$found" ] && scripts/fetch.sh qemu; then
		found=$PWD/.cache/qemu/qemu-aarch64-static
	fi
	if [ -z "$found" ]; then
		say "SKIPPED: nothing was run as arm64, there is no emulator here"
		exit 0
	fi
	emulator=(-exec "$found")
fi
GOARCH=arm64 go test -tags "$TAGS" -vet=off -count=1 "${emulator[@]}" -run "$HASHES" "${HASHED[@]}"
say "arm64 gives the hashes of amd64"
[ "$SHORT" = short ] || {
	GOARCH=arm64 go test -short -tags "$TAGS" -vet=off -timeout 60m "${emulator[@]}" "${EMULATED[@]}"
	say "arm64 passes its tests"
}
