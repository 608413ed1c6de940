package main

import (
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/eval/panel"
	"github.com/skein-ml/skein/internal/reach"
)

// sharing says where a page for colleagues is served.
type sharing struct {
	Listen          string
	TLSCert, TLSKey string
	Insecure        bool
}

// sharedAddress has a fixed port, so that links work again after a restart.
const sharedAddress = "127.0.0.1:7482"

func (s *sharing) add(c *cobra.Command) {
	f := c.Flags()
	f.StringVar(&s.Listen, "listen", sharedAddress, "host:port of the page; :7482 lets in everybody on the network who has a link")
	f.StringVar(&s.TLSCert, "tls-cert", "", "certificate, a PEM file")
	f.StringVar(&s.TLSKey, "tls-key", "", "its key, a PEM file")
	f.BoolVar(&s.Insecure, "insecure", false, "serve other machines without TLS, on a network that you trust or behind a proxy that encrypts")
}

func (s sharing) validate() error {
	if err := checkHostPort("listen", s.Listen, sharedAddress); err != nil {
		return err
	}
	switch {
	case (s.TLSCert == "") != (s.TLSKey == ""):
		return usageError{errors.New("--tls-cert and --tls-key belong together")}
	case !reach.HereOnly(s.Listen) && s.TLSCert == "" && !s.Insecure:
		return usageError{fmt.Errorf("other machines reach %s, and the link's key and your data would travel unencrypted: give --tls-cert and --tls-key, or --insecure if you trust the network", s.Listen)}
	}
	return nil
}

func (s sharing) listen() (_ net.Listener, err error) {
	var pair tls.Certificate
	if s.TLSCert != "" {
		if pair, err = tls.LoadX509KeyPair(s.TLSCert, s.TLSKey); err != nil {
			return nil, fmt.Errorf("--tls-cert: %w", err)
		}
	}
	l, err := net.Listen("tcp", s.Listen)
	if err != nil {
		return nil, fmt.Errorf("%w; choose another address with --listen", err)
	}
	if s.TLSCert == "" {
		return l, nil
	}
	return tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12}), nil
}

// sites are the beginnings of the links to a page that is bound to an address. own names this machine.
func (s sharing) sites(bound string, own func() []string) (sites []string) {
	host, _, _ := net.SplitHostPort(s.Listen) // validate has read it
	_, port, _ := net.SplitHostPort(bound)
	hosts, scheme := []string{host}, "http://"
	if reach.Everywhere(host) {
		hosts = own()
	}
	if s.TLSCert != "" {
		scheme = "https://"
	}
	for _, h := range hosts {
		sites = append(sites, scheme+net.JoinHostPort(h, port))
	}
	return sites
}

// ownAddresses are the name of this machine, and its first IPv4 addresses for networks that do not know the name.
func ownAddresses() []string {
	const most = 4
	name, err := os.Hostname()
	if err != nil {
		name = "localhost"
	}
	hosts := []string{name}
	addresses, _ := net.InterfaceAddrs() // without them the name has to do
	for _, a := range addresses {
		if n, ok := a.(*net.IPNet); ok && n.IP.To4() != nil && n.IP.IsGlobalUnicast() && len(hosts) < most {
			hosts = append(hosts, n.IP.String())
		}
	}
	return hosts
}

// keysIn reads the keys of a study's links, or makes them. Only the user can read their file.
func keysIn(dir string) (keys panel.Keys, err error) {
	const keyBytesMin = 16
	path := filepath.Join(dir, "keys.json")
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(text) == 0 {
		keys = panel.Keys{Judge: rand.Text(), Owner: rand.Text()}
		if text, err = json.Marshal(keys); err == nil {
			err = os.WriteFile(path, text, 0o600)
		}
	} else if err == nil && (json.Unmarshal(text, &keys) != nil || min(len(keys.Judge), len(keys.Owner)) < keyBytesMin) {
		err = fmt.Errorf("%s is damaged; remove it, and the page gets new links", path)
	}
	return keys, err
}
