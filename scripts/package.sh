#!/usr/bin/env bash
# Writes packages into a folder. For Linux: a .deb, an .rpm and a .tar.gz of skein, and container images of skein and of
# its operator. For macOS: a .tar.gz. For each program: an SBOM. The same commit, built with the same release of Go,
# gives the same bytes on every machine with GNU tar and gzip.
#
#   scripts/package.sh DIR SYSTEM...     such as linux/amd64 darwin/arm64; amd64 alone is Linux
#   scripts/package.sh --version         print the version that they have
set -euo pipefail

cd "$(dirname "$0")/.."
export CGO_ENABLED=0 GOAMD64=v1 GOARM64=v8.0 GOFLAGS=-mod=readonly GOWORK=off LC_ALL=C
unset GOOS GOARCH GOEXPERIMENT
umask 022

# version prints the same version as `go install …@COMMIT`: a tag, or the time and hash of a commit after
# it.
version() {
	local tag since
	since=$(TZ=UTC git log -1 --format=%cd --date=format-local:%Y%m%d%H%M%S)-$(git rev-parse HEAD | cut -c1-12)
	if ! tag=$(git describe --tags --exact-match --match 'v[0-9]*' 2>/dev/null); then
		tag=$(git describe --tags --abbrev=0 --match 'v[0-9]*' 2>/dev/null || true)
		case $tag in
		'') tag=v0.0.0-$since ;;
		*-*) tag=$tag.0.$since ;;
		*) tag=${tag%.*}.$((${tag##*.} + 1))-0.$since ;;
		esac
	fi
	[ -z "$(git status --porcelain)" ] || tag+=+dirty
	echo "$tag"
}

VERSION=$(version)
if [ "${1:-}" = --version ]; then
	echo "$VERSION"
	exit
fi
OUT=${1:?which folder?} # folder for the packages
shift
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export VERSION SOURCE_DATE_EPOCH
moment=$(TZ=UTC git log -1 --format=%cd --date=format-local:%Y-%m-%dT%H:%M:%SZ)
for system in "$@"; do
	[[ $system =~ ^((linux|darwin)/)?(amd64|arm64)$ ]] || { echo "package: $system is none of {linux,darwin}/{amd64,arm64}" >&2; exit 2; }
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$OUT" "$work/out"

# program builds with the tags of the Makefile. Go's own stamp of the commit differs between clones and worktrees.
program() { # NAME OS ARCH OUT
	local stamp=github.com/skein-ml/skein/internal/buildinfo tags=
	[ "$1" != skein ] || tags=tinygo,grpcnotrace
	echo "building $1 for $2/$3" >&2
	GOOS=$2 GOARCH=$3 go build -trimpath -buildvcs=false -tags "$tags" -o "$4" \
		-ldflags "-s -w -X main.version=$VERSION -X $stamp.revision=$(git rev-parse HEAD) -X $stamp.commitTime=$moment" "./cmd/$1"
}

sbom() { # NAME OS ARCH PROGRAM
	"$work/sbom" --binary "$4" --version "$VERSION" --time "$moment" >"$work/out/$1_${VERSION#v}_$2_$3.cdx.json"
}

# licences writes the licences of Go and of all modules in a program.
licences() { # PROGRAM
	local root modules module dir file
	root=$(go env GOROOT)
	printf 'This program contains the Go standard library:\n\n'
	cat "$root/LICENSE" 2>/dev/null || cat "$root/../LICENSE"
	modules=$(go version -m "$1" | awk '$1 == "dep" {print $2}')
	# shellcheck disable=SC2086 # one word each
	go list -m -f '{{.Path}} {{.Version}} {{.Dir}}' $modules | while read -r module version dir; do
		printf '\n\n%s\nThis program contains %s %s:\n' ---------------------------------------- "$module" "$version"
		found=
		for file in "$dir"/{LICEN[CS]E,COPYING,NOTICE,Licen[cs]e,licen[cs]e}*; do
			[ -f "$file" ] || continue
			found=yes
			echo
			cat "$file"
		done
		[ -n "$found" ] || { echo "package: $module has no licence in $dir" >&2; exit 1; }
	done
}

# tree makes the files that the packages and the archive have in common, below a prefix.
tree() { # OS ARCH PREFIX
	local os=$1 arch=$2 prefix=$3 doc=$3/share/doc/skein
	mkdir -p "$prefix"/{bin,share/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}} "$doc"
	if [ "$os/$arch" = "$host" ]; then cp "$work/skein" "$prefix/bin/"; else program skein "$os" "$arch" "$prefix/bin/skein"; fi
	sbom skein "$os" "$arch" "$prefix/bin/skein"
	if [ "$os" = linux ]; then
		mkdir -p "$prefix"/lib/{systemd/system,sysusers.d}
		cp scripts/package/systemd/*.service "$prefix/lib/systemd/system/"
		cp scripts/package/systemd/skein.conf "$prefix/lib/sysusers.d/"
		cp scripts/package/systemd/gpu.conf "$doc/"
	fi
	cp -r "$work/man" "$prefix/share/man"
	"$work/skein" completion bash >"$prefix/share/bash-completion/completions/skein"
	"$work/skein" completion zsh >"$prefix/share/zsh/site-functions/_skein"
	"$work/skein" completion fish >"$prefix/share/fish/vendor_completions.d/skein.fish"
	cp CHANGELOG.md docs/UPGRADING.md "$doc/"
	cp LICENSE "$doc/copyright"
	licences "$prefix/bin/skein" >"$doc/THIRD-PARTY-LICENSES"
	chmod -R u=rwX,go=rX "$prefix"
	find "$prefix" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +
}

# linux makes what only Linux has, of a tree in STAGE/usr.
linux() { # ARCH STAGE
	local arch=$1 stage=$2 kind
	for kind in deb rpm; do
		STAGE=$stage ARCH=$arch .cache/bin/nfpm package --config scripts/package/nfpm.yaml --packager "$kind" --target "$work/out/" >/dev/null
	done
	program skein-operator linux "$arch" "$stage/skein-operator"
	sbom skein-operator linux "$arch" "$stage/skein-operator"
	licences "$stage/skein-operator" >"$stage/THIRD-PARTY-LICENSES"
	image "$arch" "$stage/usr/bin/skein" "$stage/usr/share/doc/skein/THIRD-PARTY-LICENSES"
	image "$arch" "$stage/skein-operator" "$stage/THIRD-PARTY-LICENSES"
	mkdir "$stage/usr/etc" # for the archive alone
	cp scripts/package/*.env "$stage/usr/etc/"
}

image() { # ARCH PROGRAM LICENCES
	local name=${2##*/}
	"$work/image" --name "${IMAGES:-localhost}/$name:${VERSION//+/-}" --binary "$2" --licences "LICENSE,$3" --out "$work/out/$name-image_${VERSION#v}_linux_$1.tar"
}

# The commands write their man pages themselves, so they run on this machine.
host=$(go env GOHOSTOS)/$(go env GOHOSTARCH)
program skein "${host%/*}" "${host#*/}" "$work/skein"
go build -trimpath -buildvcs=false -o "$work/" ./scripts/image ./scripts/release/sbom
HOME='~' XDG_CACHE_HOME='' "$work/skein" man "$work/man/man1"
gzip -9n "$work"/man/man1/*

for system in "$@"; do
	[[ $system == */* ]] || system=linux/$system
	os=${system%/*} arch=${system#*/}
	stage=$work/$os-$arch name=skein_${VERSION#v}_${os}_$arch
	tree "$os" "$arch" "$stage/usr"
	[ "$os" != linux ] || linux "$arch" "$stage"
	mv "$stage/usr" "$stage/$name"
	tar --sort=name --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX --mtime="@$SOURCE_DATE_EPOCH" --format=gnu -C "$stage" -c "$name" | gzip -9n >"$work/out/$name.tar.gz"
done
(cd "$work/out" && sha256sum -- * >"$work/SHA256SUMS")
mv "$work/SHA256SUMS" "$work"/out/* "$OUT/"
cat "$OUT/SHA256SUMS"
