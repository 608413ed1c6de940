#!/usr/bin/env bash
# Compares the ring with Gloo: all-reduce of 64 MiB and of 4 KiB between two, four and eight workers, in plain text and
# over TLS.
#
#   scripts/bench-ring.sh [ROUNDS]
#   SHAPES="machine unshaped" scripts/bench-ring.sh 2  # about three minutes on two processors
#
# SHAPES says where the workers are:
#   machine   all on one machine, where the ring goes through shared memory and Gloo through the loopback device
#   unshaped  each on a host of its own, at the full speed of this machine
#   1gbit     the same, limited to 1 Gbit/s
#   flow      the same, but it is each connection that is limited to 1 Gbit/s, as clouds do it at 5 to 10; the ring then has
#             STRANDS connections for large frames (4)
# The hosts are network namespaces on a bridge in a namespace of its own. The machine's own network is not changed, and
# everything is removed at the end. Needs root.
#
# The columns ours and peer are the best of all rounds, in which the ring and Gloo take turns. For 64 MiB they are the bus
# bandwidth, 2(n-1)/n bytes over time, in Gbit/s; for 4 KiB they are the time in µs. ratio says how much better the ring is.
# step is the ring together with the vote and the decision record, which a training step has between reduce and gather.
# busy is the processor time of a call in all workers together, in ms, ours/Gloo's: it says more than time where others use the machine too.
# For 64 MiB between hosts there is a third one, and tcp: what TCP takes alone, to move the same bytes and do nothing else. Over
# TLS these are of TLS alone, and aes is the processor time of its cipher alone.
set -euo pipefail

cd "$(dirname "$0")/.."
PYTHON=.cache/oracle/bin/python
ROUNDS=${1:-2}
SHAPES=${SHAPES:-machine unshaped 1gbit}
WORLDS=${WORLDS:-2 4 8}
SECONDS_EACH=${SECONDS_EACH:-1}
LARGE=67108864
SMALL=4096
HOSTS=8

[ "$(id -u)" -eq 0 ] || {
	echo "bench: the ring's hosts are network namespaces, which need root; run it in a container" >&2
	exit 0
}
for tool in ip tc openssl; do
	command -v $tool >/dev/null || {
		echo "bench: the ring's hosts need $tool (iproute2, openssl)" >&2
		exit 0
	}
done

id=skb$$
work=$(mktemp -d)
cleanup() {
	for h in $(seq 0 $((HOSTS - 1))); do ip netns del "$id-$h" 2>/dev/null || true; done
	ip netns del "$id-br" 2>/dev/null || true
	rm -rf "$work"
}
trap cleanup EXIT

# hosts makes the namespaces, 10.77.0.1 and up, on a bridge in one more.
hosts() {
	ip netns add "$id-br"
	ip -n "$id-br" link add br0 type bridge
	ip -n "$id-br" link set br0 up
	for h in $(seq 0 $((HOSTS - 1))); do
		ip netns add "$id-$h"
		ip -n "$id-$h" link add eth0 type veth peer name "port$h" netns "$id-br"
		ip -n "$id-br" link set "port$h" master br0 up
		ip -n "$id-$h" addr add "10.77.0.$((h + 1))/24" dev eth0
		ip -n "$id-$h" link set eth0 up
		ip -n "$id-$h" link set lo up
	done
}

# perflow prints commands for tc that limit each connection to 1 Gbit/s. Which of 64 queues a connection has depends on the
# port that sends.
perflow() {
	local port class
	echo "qdisc add dev eth0 root handle 1: htb"
	for port in $(seq 0 63); do
		class=1:$(printf %x $((port + 1)))
		echo "class add dev eth0 parent 1: classid $class htb rate 1gbit burst 256kb cburst 256kb quantum 60000"
		echo "filter add dev eth0 parent 1: protocol ip u32 match ip sport $port 0x003f flowid $class"
	done
}

# shape RATE limits what each host sends to RATE, and shape flow each connection; anything else removes the limit.
shape() {
	for h in $(seq 0 $((HOSTS - 1))); do
		tc -n "$id-$h" qdisc del dev eth0 root 2>/dev/null || true
		[ "$1" != flow ] || perflow | tc -n "$id-$h" -batch -
		[[ $1 != *bit ]] || tc -n "$id-$h" qdisc add dev eth0 root tbf rate "$1" burst 256kb latency 50ms
	done
}

# certificates makes one certificate for all hosts, signed by an authority for this run.
certificates() {
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj "/CN=bench CA" \
		-keyout "$work/ca.key" -out "$work/ca.crt" 2>/dev/null
	openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=host" -keyout "$work/tls.key" -out "$work/tls.csr" 2>/dev/null
	local names=IP:127.0.0.1
	for h in $(seq "$HOSTS"); do names+=",IP:10.77.0.$h"; done
	printf 'subjectAltName=%s\nextendedKeyUsage=serverAuth,clientAuth\n' "$names" >"$work/ext"
	openssl x509 -req -in "$work/tls.csr" -CA "$work/ca.crt" -CAkey "$work/ca.key" -CAcreateserial -days 1 -extfile "$work/ext" \
		-out "$work/tls.crt" 2>/dev/null
}

export TORCH_CPP_LOG_LEVEL=ERROR # Gloo looks for host names that the namespaces do not have
port=7400

# on SHAPE WORKER is the namespace of a worker, and address SHAPE WORKER its address.
on() { [ "$1" = machine ] && echo "$id-0" || echo "$id-$2"; }
address() { [ "$1" = machine ] && echo 127.0.0.1 || echo "10.77.0.$(($2 + 1))"; }

# ours SHAPE WORLD [FLAG…] prints "WORLD bytes ring step busy" for each size, with times in seconds.
ours() {
	local shape=$1 world=$2 list="" pids=() h
	shift 2
	[ "$shape" = machine ] || set -- -apart "$@"
	[ "$shape" != flow ] || set -- -strands "${STRANDS:-4}" "$@"
	for h in $(seq 0 $((world - 1))); do
		port=$((port + 1))
		list+="${list:+,}$(address "$shape" "$h"):$port"
	done
	for h in $(seq 1 $((world - 1))); do
		ip netns exec "$(on "$shape" "$h")" "$work/ringbench" -worker "$h" -addresses "$list" -bytes "$LARGE,$SMALL" -seconds "$SECONDS_EACH" "$@" &
		pids+=($!)
	done
	ip netns exec "$(on "$shape" 0)" "$work/ringbench" -worker 0 -addresses "$list" -bytes "$LARGE,$SMALL" -seconds "$SECONDS_EACH" "$@" |
		sed "s/^/$world /"
	wait "${pids[@]}"
}

# gloo SHAPE prints "WORLD bytes time busy" for each number of workers and each size, with times in seconds.
gloo() {
	local shape=$1 pids=() h last=${WORLDS##* } device=eth0
	[ "$shape" != machine ] || device=lo
	port=$((port + 1))
	for h in $(seq $((last - 1)) -1 0); do
		GLOO_SOCKET_IFNAME=$device ip netns exec "$(on "$shape" "$h")" "$PYTHON" scripts/oracle/gloo_bench.py "$h" "${WORLDS// /,}" \
			"$(address "$shape" 0)" "$port" "$SECONDS_EACH" "$LARGE" "$SMALL" &
		pids+=($!)
	done
	wait "${pids[@]}"
}

# best FILE WORLD BYTES COLUMN prints the shortest time of all rounds.
best() { awk -v w="$2" -v b="$3" -v c="$4" '$1 == w && $2 == b && (m == "" || $c < m) { m = $c } END { print m }' "$1"; }

# lines WORLD SHAPE prints the results for one setting.
lines() {
	local world=$1 shape=$2 name file size
	for file in plain tls; do
		name=w$world-$shape
		touch "$work/$file-alone" "$work/$file-aes"
		[ $file = plain ] || name+=-tls
		for size in $LARGE $SMALL; do
			awk -v name="$name" -v n="$world" -v bytes="$size" -v large="$LARGE" \
				-v ours="$(best "$work/$file" "$world" "$size" 3)" -v step="$(best "$work/$file" "$world" "$size" 4)" \
				-v busy="$(best "$work/$file" "$world" "$size" 5)" -v peer="$(best "$work/gloo" "$world" "$size" 3)" \
				-v theirs="$(best "$work/gloo" "$world" "$size" 4)" \
				-v tcp="$(best "$work/$file-alone" "$world" "$size" 3)" -v alone="$(best "$work/$file-alone" "$world" "$size" 5)" \
				-v aes="$(best "$work/$file-aes" "$world" "$size" 5)" 'BEGIN {
				k = 2 * (n - 1) / n * bytes * 8 / 1e9
				if (bytes == large) printf "bench ring-64MiB-%s ours=%.2f peer=%.2f unit=Gbit/s ratio=%.2f step=%.2f", name, k / ours, k / peer, peer / ours, k / step
				else printf "bench ring-4KiB-%s ours=%.0f peer=%.0f unit=µs ratio=%.2f step=%.0f", name, ours * 1e6, peer * 1e6, peer / ours, step * 1e6
				printf " busy=%.2f/%.2f", busy * 1e3, theirs * 1e3
				if (tcp != "") printf "/%.2f tcp=%.2f", alone * 1e3, k / tcp
				if (aes != "") printf " aes=%.2f", aes * 1e3
				print "" }'
		done
	done
}

CGO_ENABLED=0 go build -o "$work/ringbench" ./cmd/ringbench
certificates
hosts
for shape in $SHAPES; do
	shape "$shape"
	rm -f "$work"/{plain,tls,gloo}{,-alone,-aes}
	for _ in $(seq "$ROUNDS"); do
		gloo "$shape" >>"$work/gloo"
		for world in $WORLDS; do
			ours "$shape" "$world" >>"$work/plain"
			ours "$shape" "$world" -certs "$work" >>"$work/tls"
			[ "$shape" != machine ] || continue
			ours "$shape" "$world" -tcp -bytes "$LARGE" >>"$work/plain-alone"
			ours "$shape" "$world" -tcp -certs "$work" -bytes "$LARGE" >>"$work/tls-alone"
			"$work/ringbench" -aes -addresses "$(seq -s , "$world")" -bytes "$LARGE" | sed "s/^/$world /" >>"$work/tls-aes"
		done
	done
	for world in $WORLDS; do lines "$world" "$shape"; done
done
