package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"
)

// One client for each member of the largest cluster, and one for a successor.
const clients = 6

// Below the 20 s after which gRPC gives up a connection attempt. Each failed attempt lengthens gRPC's backoff, and a client
// in a long backoff would miss the moment at which a cluster returns.
const dialFor = 15 * time.Second

// A relay has fixed, plain endpoints that lead to the present members. etcd's recording client can neither change its
// endpoints nor present a certificate. The relay only copies bytes.
type relay struct {
	endpoints []string
	addresses atomic.Pointer[[]string]
	tls       *tls.Config
}

func newRelay(tlsFolder, serverName string) (*relay, error) {
	r := &relay{}
	r.set(nil)
	if tlsFolder != "" {
		pair, err := tls.LoadX509KeyPair(filepath.Join(tlsFolder, "tls.crt"), filepath.Join(tlsFolder, "tls.key"))
		authorities, caErr := os.ReadFile(filepath.Join(tlsFolder, "ca.crt"))
		if err := errors.Join(err, caErr); err != nil {
			return nil, err
		}
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(authorities)
		r.tls = &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots, ServerName: serverName, NextProtos: []string{"h2"}}
	}
	for n := range clients {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		r.endpoints = append(r.endpoints, listener.Addr().String())
		go func() {
			for {
				client, err := listener.Accept()
				if err != nil {
					panic(err)
				}
				go r.forward(client, n)
			}
		}()
	}
	return r, nil
}

func (r *relay) set(addresses []string) { r.addresses.Store(&addresses) }

// forward connects the client to the n-th member, or to the next member that accepts.
func (r *relay) forward(client net.Conn, n int) {
	defer client.Close()
	for end := time.Now().Add(dialFor); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		addresses := *r.addresses.Load()
		for i := range addresses {
			address := addresses[(n+i)%len(addresses)]
			member, err := r.dial(address)
			if err != nil {
				continue
			}
			go func() {
				io.Copy(member, client)
				member.Close()
			}()
			ended := make(chan struct{})
			go r.reclaim(member, address, n, ended)
			io.Copy(client, member)
			close(ended)
			return
		}
	}
}

// reclaim closes a connection to another member as soon as the n-th member accepts. A member that has just started must get
// traffic at once, because that is when it may have formed a cluster of its own.
func (r *relay) reclaim(connection net.Conn, address string, n int, ended <-chan struct{}) {
	for {
		select {
		case <-ended:
			return
		case <-time.After(500 * time.Millisecond):
		}
		addresses := *r.addresses.Load()
		if len(addresses) == 0 || addresses[n%len(addresses)] == address {
			continue
		}
		if own, err := r.dial(addresses[n%len(addresses)]); err == nil {
			own.Close()
			connection.Close()
			return
		}
	}
}

func (r *relay) dial(address string) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: time.Second}
	if r.tls == nil {
		return dialer.Dial("tcp", address)
	}
	return tls.DialWithDialer(dialer, "tcp", address, r.tls)
}
