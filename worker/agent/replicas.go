package agent

import (
	"crypto/tls"
	"net"

	"github.com/skein-ml/skein/internal/pki"
	"github.com/skein-ml/skein/worker/replica"
)

// newHost makes the host of this worker's replicas. With TLS its port admits routers alone.
func (a *agent) newHost() *replica.Host {
	c := a.config
	return replica.NewHost(replica.HostConfig{
		Kinds: c.Services, Trusted: c.TLS != nil || c.Insecure, Log: a.log, Changed: func() { signal(a.turned) },
		Listen: func() (net.Listener, string, error) {
			listen, advertise := c.serveAddress()
			l, address, err := a.listen("serve", listen, advertise, a.way)
			if err != nil || c.TLS == nil {
				return l, "http://" + address, err
			}
			return tls.NewListener(l, c.TLS.Expect(pki.Router)), "https://" + address, nil
		},
	})
}

// serveAddress is where replicas answer. What is left out follows the stream server, on another port.
func (c *Config) serveAddress() (listen, advertise string) {
	listen, advertise = c.ServeListen, c.ServeAdvertise
	if listen != "" {
		return listen, advertise
	}
	if host, _, err := net.SplitHostPort(c.StreamListen); err == nil {
		listen = net.JoinHostPort(host, "0")
	}
	if advertise == "" {
		if advertise = c.StreamAdvertise; advertise != "" {
			if host, _, err := net.SplitHostPort(advertise); err == nil {
				advertise = host
			}
		}
	}
	return listen, advertise
}
