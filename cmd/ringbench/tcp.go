package main

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net"
	"time"
)

// floor measures what TCP takes alone: each worker sends the bytes of an all-reduce to the next one and receives as many,
// and nobody adds, checks or looks at them. No ring over TCP can be faster. With a config, they go through TLS.
func floor(ctx context.Context, o options, nl net.Listener, config *tls.Config, out io.Writer) error {
	next, prev, err := neighbours(ctx, o, nl)
	if err != nil {
		return err
	}
	defer next.Close()
	defer prev.Close()
	if config != nil {
		if next, prev, err = secured(ctx, o, next, prev, config); err != nil {
			return err
		}
	}
	for _, size := range o.sizes {
		best, busy, err := moved(o, next, prev, size)
		if err != nil {
			return err
		}
		if o.worker == 0 {
			fmt.Fprintf(out, "%d %.9f %.9f %.9f\n", size, best.Seconds(), best.Seconds(), busy.Seconds())
		}
	}
	return nil
}

// neighbours connects to the next worker, again and again until it listens, and takes the connection of the previous one.
func neighbours(ctx context.Context, o options, nl net.Listener) (next, prev net.Conn, err error) {
	var d net.Dialer
	for address := o.addresses[(o.worker+1)%len(o.addresses)]; next == nil; time.Sleep(10 * time.Millisecond) {
		if next, err = d.DialContext(ctx, "tcp", address); ctx.Err() != nil {
			return nil, nil, err
		}
	}
	prev, err = nl.Accept()
	return next, prev, err
}

// moved returns the least time of a round, and the mean processor time of all workers.
func moved(o options, next, prev net.Conn, size int64) (best, busy time.Duration, err error) {
	workers := int64(len(o.addresses))
	from, to, err := allocate(size)
	if err != nil {
		return 0, 0, err
	}
	for i := range from { // pages that were never written are one page
		from[i], to[i] = byte(i), byte(i)
	}
	best = math.MaxInt64
	begin, before := time.Now(), busyTime()
	for rounds := time.Duration(0); ; rounds++ {
		over := uint64(0)
		if rounds > 1 && time.Since(begin).Seconds() > o.seconds {
			over = 1
		}
		if over, err = round(o.worker, next, prev, over, false); err != nil || over > 0 {
			if err == nil {
				var sum uint64
				sum, err = round(o.worker, next, prev, uint64((busyTime()-before)/rounds), true)
				busy = time.Duration(sum)
			}
			return best, busy, err
		}
		at := time.Now()
		sent := make(chan error, 1)
		go func() {
			sent <- pieces(2*(workers-1)*size/workers, from, func(b []byte) (int, error) { return next.Write(b) })
		}()
		if err = pieces(2*(workers-1)*size/workers, to, func(b []byte) (int, error) { return io.ReadFull(prev, b) }); err == nil {
			err = <-sent
		}
		if err != nil {
			return 0, 0, err
		}
		best = min(best, time.Since(at))
	}
}

// pieces moves n bytes in pieces of a frame's size, from or to all of b.
func pieces(n int64, b []byte, move func([]byte) (int, error)) error {
	const frame = 256 << 10
	for at := int64(0); n > 0; {
		if at == int64(len(b)) {
			at = 0
		}
		k := min(n, frame, int64(len(b))-at)
		if _, err := move(b[at : at+k]); err != nil {
			return err
		}
		n, at = n-k, at+k
	}
	return nil
}

// round sends a number round all workers, twice, so that they go on together. It returns that of worker 0, or the sum.
func round(worker int, next, prev net.Conn, x uint64, add bool) (uint64, error) {
	b := make([]byte, 8)
	pass := func(x uint64) error {
		binary.LittleEndian.PutUint64(b, x)
		_, err := next.Write(b)
		return err
	}
	take := func() (uint64, error) {
		_, err := io.ReadFull(prev, b)
		return binary.LittleEndian.Uint64(b), err
	}
	if worker == 0 {
		if err := pass(x); err != nil {
			return 0, err
		}
	}
	for lap := range 2 {
		got, err := take()
		if err != nil {
			return 0, err
		}
		switch {
		case lap == 1:
			x = got
		case worker > 0 && add:
			got += x
		}
		if worker > 0 || lap == 0 {
			if err := pass(got); err != nil {
				return 0, err
			}
		}
	}
	return x, nil
}
