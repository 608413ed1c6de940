package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/skein-ml/skein/internal/reach"
)

// routeAgain is how long a worker waits before it looks again for a way to its coordinators.
const routeAgain = time.Second

// route is the way from this machine to the coordinators.
type route struct {
	from net.IP // address of this machine; nil: all coordinators are on loopback
	away bool   // a coordinator is on another machine
}

// findRoute waits until this machine has a way to a coordinator, because names and networks may come late when it
// boots. Nothing is sent. The only error is that of ctx.
func (a *agent) findRoute(ctx context.Context) (route, error) {
	if !slices.ContainsFunc(a.config.Coordinators, func(address string) bool { return !reach.HereOnly(address) }) {
		return route{}, nil
	}
	for said := false; ; said = true {
		r, err := routeTo(a.config.Coordinators)
		if err == nil {
			return r, nil
		}
		if !said {
			a.log.Warn("there is no way to a coordinator yet", "err", err)
		}
		select {
		case <-time.After(routeAgain):
		case <-ctx.Done():
			return route{}, ctx.Err()
		}
	}
}

// routeTo looks up the way to coordinators. It fails only if there is no way to any of them.
func routeTo(coordinators []string) (r route, err error) {
	for _, address := range coordinators {
		conn, failed := net.Dial("udp", address) // a UDP connection sends nothing until it is written to
		if failed != nil {
			err = failed
			continue
		}
		from, to := conn.LocalAddr().(*net.UDPAddr).IP, conn.RemoteAddr().(*net.UDPAddr).IP
		if r.from == nil || r.from.IsLoopback() {
			r.from = from
		}
		r.away = r.away || !to.IsLoopback() && !to.Equal(from)
		_ = conn.Close() // nothing was sent
	}
	if r.from != nil {
		return r, nil
	}
	return r, err
}

// place is the host on which a worker listens, and the host by which other workers call it.
type place struct{ listen, advertise string }

// defaultPlace is where a worker listens if its flags name no host: at the address by which the coordinators, and
// with them the other workers, reach this machine.
func (c *Config) defaultPlace(r route) (place, error) {
	if r.from == nil {
		return place{"127.0.0.1", "127.0.0.1"}, nil
	}
	own := r.from.String()
	if c.TLS == nil || c.TLS.IsFor(own) {
		return place{own, own}, nil
	}
	// The certificate of this worker has to name the host that other workers call.
	for _, host := range c.TLS.Hosts() {
		here := reach.Loopback(host)
		switch ip := net.ParseIP(host); {
		case here && r.away || strings.Contains(host, "*"):
		case here:
			return place{"127.0.0.1", host}, nil
		case ip == nil:
			return place{own, host}, nil
		case isOwn(ip):
			return place{host, host}, nil
		}
	}
	return place{}, fmt.Errorf("others would reach this worker at %s, and its certificate is for %s; make one with `skein certs issue worker %s --hosts %s`, "+
		"or say with --ring-listen and --stream-listen where it is reached", own, strings.Join(c.TLS.Hosts(), ", "), c.Name, own)
}

// isOwn tells whether an address belongs to this machine.
func isOwn(ip net.IP) bool {
	addresses, err := net.InterfaceAddrs()
	return err == nil && slices.ContainsFunc(addresses, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(ip)
	})
}

// listen opens a port for other workers, and returns the address by which they call this one. what is "ring",
// "stream" or "serve", the first word of the flags.
func (a *agent) listen(what, listen, advertise string, r route) (l net.Listener, address string, err error) {
	called := ""
	if listen == "" {
		p, err := a.config.defaultPlace(r)
		if err != nil {
			return nil, "", fmt.Errorf("%s: %w", what, err)
		}
		listen, called = net.JoinHostPort(p.listen, "0"), p.advertise
	} else if host, _, err := net.SplitHostPort(listen); err == nil && net.ParseIP(host) == nil {
		called = host // a host name is announced as it is, because its address may change
	}
	if l, err = net.Listen("tcp", listen); err != nil {
		return nil, "", fmt.Errorf("%s: %w; is another worker running here? choose a port with --%s-listen", what, err, what)
	}
	own := l.Addr().(*net.TCPAddr)
	if advertise == "" && own.IP.IsLoopback() && r.away {
		return nil, "", errors.Join(fmt.Errorf("%s: %s leads to %s, which workers on other machines cannot reach; listen on %s with --%s-listen (and --%s-advertise, if others are to call it by a name)",
			what, listen, own.IP, r.from, what, what), l.Close())
	}
	if advertise == "" {
		advertise = called
	}
	address = advertised(advertise, own)
	if host, _, err := net.SplitHostPort(address); err == nil && a.config.TLS != nil && !a.config.TLS.IsFor(host) {
		a.log.Warn("the certificate is not for the address at which others are to reach this worker: they will refuse it; issue one with `skein certs issue worker … --hosts`",
			"what", what, "address", address, "certificate", a.config.TLS.Hosts())
	}
	return l, address, nil
}

// advertised is the address that other workers dial.
func advertised(advertise string, own net.Addr) string {
	_, port, err := net.SplitHostPort(own.String())
	switch {
	case advertise == "" || err != nil:
		return own.String()
	case net.ParseIP(advertise) != nil:
		return net.JoinHostPort(advertise, port)
	}
	host, given, err := net.SplitHostPort(advertise)
	switch {
	case err != nil:
		return net.JoinHostPort(advertise, port)
	case given == "0" || given == "":
		return net.JoinHostPort(host, port)
	}
	return advertise
}
