// Package pki is the certificate authority of a cluster, and the files with which its
// processes authenticate each other. A certificate identifies its holder by a URI:
//
//	skein://CLUSTER/ROLE/NAME
//
// This package checks that a certificate was signed by the cluster's authority, is valid at the time, and has the
// cluster's name. Its callers decide what a role may do.
package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// Role is the kind of process that holds a certificate.
type Role string

// The roles.
const (
	Coordinator Role = "coordinator" // takes part in the log
	Worker      Role = "worker"      // reports as the worker whose name is in its certificate
	Client      Role = "client"      // submits, watches and cancels jobs; reads the cluster's state
	Admin       Role = "admin"       // a client that may also change and back up the coordinators
	Router      Role = "router"      // finds the replicas of services, and is the only one that they answer
)

// Roles lists all roles.
var Roles = []Role{Coordinator, Worker, Client, Admin, Router}

// Identity is the content of a certificate's URI.
type Identity struct {
	Cluster string
	Role    Role
	Name    string
}

// String writes the identity as text, such as: worker w1 of cluster skein.
func (i Identity) String() string {
	return fmt.Sprintf("%s %s of cluster %s", i.Role, i.Name, i.Cluster)
}

// uri returns the identity as the certificate's URI.
func (i Identity) uri() *url.URL {
	return &url.URL{Scheme: "skein", Host: i.Cluster, Path: "/" + string(i.Role) + "/" + i.Name}
}

// Check refuses an identity that could not be read from a certificate again.
func (i Identity) Check() error {
	if !isName(i.Cluster) {
		return fmt.Errorf("cluster %q: a name of 1 to %d letters, digits, dashes, dots and underscores is needed", i.Cluster, nameBytesMax)
	}
	if !isName(i.Name) {
		return fmt.Errorf("name %q: 1 to %d letters, digits, dashes, dots and underscores are needed", i.Name, nameBytesMax)
	}
	if !slices.Contains(Roles, i.Role) {
		return fmt.Errorf("role %q: the roles are coordinator, worker, client, admin and router", i.Role)
	}
	return nil
}

const (
	nameBytesMax  = 64
	labelBytesMax = 63 // most characters between two dots of a cluster's name
)

// checkCluster refuses a name that is not possible in certificates, where it is the host in a URI.
func checkCluster(name string) error {
	if err := (Identity{name, Coordinator, "ca"}).Check(); err != nil {
		return err
	}
	for label := range strings.SplitSeq(name, ".") {
		if label == "" || len(label) > labelBytesMax {
			return fmt.Errorf("cluster %q: certificates carry names like those of hosts: 1 to %d characters before, between and after dots; choose another name", name, labelBytesMax)
		}
	}
	return nil
}

func isName(s string) bool {
	for _, r := range s {
		if (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '.' && r != '_' {
			return false
		}
	}
	return s != "" && len(s) <= nameBytesMax
}

// identityOf reads the identity from a certificate, which must have exactly one.
func identityOf(c *x509.Certificate) (Identity, error) {
	var found []Identity
	for _, u := range c.URIs {
		if u.Scheme != "skein" {
			continue
		}
		role, name, ok := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
		i := Identity{Cluster: u.Host, Role: Role(role), Name: name}
		if err := i.Check(); !ok || err != nil || i.uri().String() != u.String() {
			return Identity{}, fmt.Errorf("the certificate of %q says it is %q, which is no identity", c.Subject.CommonName, u)
		}
		found = append(found, i)
	}
	if len(found) != 1 {
		return Identity{}, fmt.Errorf("the certificate of %q has %d identities of a Skein cluster, where 1 is needed; make one with `skein certs`", c.Subject.CommonName, len(found))
	}
	return found[0], nil
}

// ErrPlain is the error for a connection whose other end has sent no certificate.
var ErrPlain = errors.New("the connection has no certificate of its other end")

// Peer returns the identity of the other end of a connection. The connection must have been verified with Config.
func Peer(state tls.ConnectionState) (Identity, error) {
	if len(state.PeerCertificates) == 0 {
		return Identity{}, ErrPlain
	}
	return identityOf(state.PeerCertificates[0])
}

// PeerRole returns the role and the name of the other end of a connection.
func PeerRole(state tls.ConnectionState) (Role, string, error) {
	i, err := Peer(state)
	return i.Role, i.Name, err
}

// RequireRole makes a check that accepts only the given roles.
func RequireRole(roles ...Role) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		i, err := Peer(state)
		if err != nil {
			return err
		}
		if !slices.Contains(roles, i.Role) {
			return fmt.Errorf("%s is at the other end, where a %s should be", i, join(roles))
		}
		return nil
	}
}

func join(roles []Role) string {
	var b strings.Builder
	for k, r := range roles {
		if k > 0 {
			b.WriteString(" or ")
		}
		b.WriteString(string(r))
	}
	return b.String()
}
