package main

import (
	"bufio"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
)

// loadTLS reads ca.crt, tls.crt and tls.key of a folder.
func loadTLS(dir string) (*tls.Config, error) {
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"))
	if err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(ca) {
		return nil, fmt.Errorf("%s holds no certificate", filepath.Join(dir, "ca.crt"))
	}
	return &tls.Config{RootCAs: pool, ClientCAs: pool, Certificates: []tls.Certificate{cert}}, nil
}

// recordBytes is the most that one record of TLS holds.
const recordBytes = 16 << 10

// batch joins the records of a write into few system calls, as the ring does.
type batch struct {
	net.Conn
	w *bufio.Writer // nil during the handshake
}

func (b *batch) Write(p []byte) (int, error) {
	if b.w == nil {
		return b.Conn.Write(p)
	}
	return b.w.Write(p)
}

// sender is a TLS connection over a batch.
type sender struct {
	*tls.Conn
	below *batch
}

func (s sender) Write(p []byte) (int, error) {
	n, err := s.Conn.Write(p)
	return n, errors.Join(err, s.below.w.Flush())
}

// secured makes the handshakes with both neighbours at once.
func secured(ctx context.Context, o options, next, prev net.Conn, config *tls.Config) (to, from net.Conn, err error) {
	config = config.Clone()
	config.DynamicRecordSizingDisabled, config.SessionTicketsDisabled = true, true
	if config.ServerName, _, err = net.SplitHostPort(o.addresses[(o.worker+1)%len(o.addresses)]); err != nil {
		return nil, nil, err
	}
	below := &batch{Conn: next}
	client, server := tls.Client(below, config), tls.Server(prev, config)
	accepted := make(chan error, 1)
	go func() { accepted <- server.HandshakeContext(ctx) }()
	err = errors.Join(client.HandshakeContext(ctx), <-accepted)
	below.w = bufio.NewWriterSize(next, 8*(recordBytes+64))
	return sender{client, below}, server, err
}

// cipherFloor prints the processor time in which the cipher of TLS encrypts and decrypts what all workers send, in records that
// stay in the cache. No ring over TLS takes less on top of plain text.
func cipherFloor(o options, out io.Writer) error {
	block, err := aes.NewCipher(make([]byte, 16))
	if err != nil {
		return err
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		return err
	}
	nonce, record := make([]byte, gcm.NonceSize()), make([]byte, recordBytes, recordBytes+gcm.Overhead())
	for _, size := range o.sizes {
		before := busyTime()
		for n := 2 * int64(len(o.addresses)-1) * size; n > 0; n -= recordBytes {
			if _, err := gcm.Open(record[:0], nonce, gcm.Seal(record[:0], nonce, record, nil), nil); err != nil {
				return err
			}
		}
		busy := (busyTime() - before).Seconds()
		fmt.Fprintf(out, "%d %.9f %.9f %.9f\n", size, busy, busy, busy)
	}
	return nil
}
